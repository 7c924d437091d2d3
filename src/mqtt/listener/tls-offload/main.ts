/**
 * Entry point of a TLS process. It takes sockets from its node, terminates TLS and WebSocket, and relays the bytes
 * without parsing MQTT.
 */

import { Socket } from 'node:net'
import { type HandleOrSocket, socketOf } from '../../../base/io/node-internals/handles.ts'
import { unreclaimableBytes } from '../../../base/io/process-memory.ts'
import { Scheduler } from '../../../base/scheduling/scheduler.ts'
import { systemClock as clock } from '../../../base/time/clock.ts'
import { plainAddress } from '../handshake.ts'
import { SocketTransport } from '../socket-transport.ts'
import { Stages } from '../stages.ts'
import { Channel } from './channel.ts'
import { CHANNEL_FD, decodePort, machineMs, type TlsControlMessage, type TlsProcessCommand } from './messages.ts'
import { bridge } from './pipe.ts'

const nothing = () => {}
const stagesByListener = new Map<string, Stages>()
const scheduler = new Scheduler({ clock, defer: setImmediate })
const pipe = new SocketTransport()
const channel = new Channel({ pipe, clock, defer: setImmediate, onControl: pong })

process.title = 'flockmq tls'
// This child process terminates TLS for the broker's main process. It ignores shutdown and reload signals, which may be
// sent to the whole process group. It must keep running while the main process shuts down, to relay the DISCONNECT
// packets to the clients.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, nothing)
pipe.attach(new Socket({ fd: CHANNEL_FD }))
pipe.onClose = () => process.exit(0)
pipe.start()
process.on('message', (order: TlsProcessCommand, handle: unknown) => {
  if (order.type === 'port') usePort(order.port)
  else if (handle) serve(order, socketOf(handle as HandleOrSocket))
})

function usePort(text: string): void {
  const { options, context, credentials } = decodePort(text)
  const stages = stagesByListener.get(options.name)
  if (stages === undefined)
    stagesByListener.set(options.name, new Stages(options, { ...context, clock, scheduler }, credentials))
  else stages.use(credentials)
}

function serve(order: Extract<TlsProcessCommand, { type: 'client' }>, socket: Socket): void {
  const { id, listener, acceptedAt, received } = order
  socket.on('error', nothing)
  if (received !== '') socket.unshift(Buffer.from(received, 'base64'))
  const accepted = {
    acceptedAtMs: clock.monotonic() - Math.max(0, machineMs() - acceptedAt),
    remoteAddress: plainAddress(socket.remoteAddress),
    remotePort: socket.remotePort ?? 0,
    certificate: null,
    socket,
    transport: null,
  }
  stagesByListener.get(listener)!.begin(accepted, {
    started: () => void sendToNode(id, { type: 'started' }),
    opened(transport, { remoteAddress, remotePort, ignoresForwardedFor, certificate }) {
      if (sendToNode(id, { type: 'opened', remoteAddress, remotePort, ignoresForwardedFor, certificate })) {
        return bridge(transport, channel.open(id, nothing))
      }
      transport.destroy()
      this.failed('tlsFailed', remoteAddress, 'the subject of the client certificate is too large')
    },
    failed: (failure, remoteAddress, reason) => void sendToNode(id, { type: 'failed', failure, remoteAddress, reason }),
  })
}

function pong(): void {
  sendToNode(0, { type: 'pong', residentBytes: unreclaimableBytes() })
}

function sendToNode(id: number, note: TlsControlMessage): boolean {
  return channel.note(id, note)
}
