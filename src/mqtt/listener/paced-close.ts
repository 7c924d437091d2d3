import type { Socket } from 'node:net'
import { wrapCloseSteps } from '../../base/io/node-internals/sockets.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'

/**
 * Makes the closing of a TLS or WebSocket connection a departure of the scheduler if its peer has left. libuv reports up
 * to 49,000 sockets in one turn, and Node would close them all in that turn, in which the process renews no lease.
 */
export function paceClose(socket: Socket, scheduler: Scheduler): void {
  wrapCloseSteps(socket, ({ shutDown, destroy }) => ({
    shutDown: (done) => {
      if (!socket.readableEnded) return shutDown.call(socket, done)
      scheduler.depart(() => (socket.destroyed ? done() : shutDown.call(socket, done)))
    },
    destroy: (error: NodeJS.ErrnoException | null, done) => {
      // A socket that is still being read must be closed immediately, because Node cannot handle its input any more.
      if (!socket.readableEnded && error?.syscall !== 'read') return destroy.call(socket, error, done)
      scheduler.depart(() => destroy.call(socket, error, done))
    },
  }))
}
