<domain type='qemu' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>vm1</name>
  <memory unit='MiB'>512</memory>
  <vcpu>1</vcpu>
  <os><type arch='x86_64' machine='q35'>hvm</type></os>
  <qemu:commandline>
    <qemu:arg value='-blockdev'/>
    <qemu:arg value='driver=nbd,node-name=disk0,server.type=unix,server.path=/run/blockrepl/nbd.sock,export=vol0,reconnect-delay=300'/>
    <qemu:arg value='-device'/>
    <qemu:arg value='virtio-blk-pci,drive=disk0,addr=0x10'/>
  </qemu:commandline>
</domain>
