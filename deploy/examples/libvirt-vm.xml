<domain type='qemu' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>vm1</name>
  <memory unit='MiB'>512</memory>
  <vcpu>1</vcpu>
  <os><type arch='x86_64' machine='q35'>hvm</type></os>
  <devices>
    <emulator>/usr/bin/qemu-with-token</emulator>
  </devices>
  <qemu:commandline>
    <qemu:arg value='-blockdev'/>
    <qemu:arg value='driver=nbd,node-name=disk0,server.type=inet,server.host=vol0-servers,server.port=10809,export=vol0?client=vm1&amp;reconnects&amp;token=now,reconnect-delay=300'/>
    <qemu:arg value='-device'/>
    <qemu:arg value='virtio-blk-pci,drive=disk0,addr=0x10'/>
  </qemu:commandline>
</domain>
