// Package window decides which data may enter a link, so that a full link slows writes down and costs nothing else.
//
// Each link has one [Window], which all volumes share. It holds the bytes that are admitted and not yet written to the
// connection. Its size is what the connection has drained in the last fifth of a second. TCP finds the speed of the path,
// so a long or fast link needs no setting.
//
//	Admit, or Await and Wake     a sender gets a promise of room: for a write, before that write has a number
//	Window.Take                  the link's writer takes the promised bytes
//	Window.Drained               the connection has accepted them, and the next senders are woken
//
// # Rules
//
//   - A window that is not full admits one request of any size. So the largest write passes on the slowest link.
//   - Senders that wait have their turns in the order of their arrival.
//   - Small requests may pass a full window, the smallest first, with up to half of the bytes that it drains. So a quiet
//     volume does not wait for the turns of the busy ones.
//   - A write enters all the windows that it needs at once, and holds none while it waits. So a slow or hung peer delays
//     only the volumes that write to it.
//   - A promise that is not taken lapses. So a volume that hangs delays no other.
//
// The package has no goroutine, timer or I/O.
package window
