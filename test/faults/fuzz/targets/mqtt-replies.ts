import { type Connect, encodePacket, type Packet } from '../../../../src/mqtt/codec/index.ts'
import { MqttClient } from '../../../../src/mqtt-client/client.ts'
import { openSocket, parseAddress } from '../../../../src/mqtt-client/transport.ts'
import type { FuzzTarget } from '../fuzz.ts'
import { conversation, replay, withServer } from '../mock-server.ts'

const MESSAGE = { topic: 'a/b', payload: Buffer.from('payload'), qos: 1, retain: false, properties: {} } as const
const ACK = { reasonCode: 0, properties: {} }
const LIMITS = { receiveMaximum: 10, maximumPacketSize: 1000, serverKeepAlive: 30, reasonString: 'welcome' }
const TURNS: Packet[][] = [
  [{ type: 'connack', sessionPresent: false, reasonCode: 0, properties: LIMITS }],
  [{ type: 'suback', packetId: 1, reasonCodes: [2], properties: {} }],
  [
    { ...MESSAGE, type: 'publish', dup: false, packetId: 7, properties: { userProperties: [['name', 'value']] } },
    { ...MESSAGE, type: 'publish', dup: false, packetId: 8, qos: 2, properties: { contentType: 'text' } },
    { ...ACK, type: 'pubrel', packetId: 8 },
    { ...ACK, type: 'puback', packetId: 2 },
  ],
]

async function bridge(port: number, version: 4 | 5): Promise<void> {
  const connect: Connect = {
    type: 'connect',
    version,
    bridge: false,
    clientId: 'c',
    cleanStart: true,
    keepAliveSeconds: 60,
    username: null,
    password: null,
    will: null,
    properties: {},
  }
  const socket = await openSocket(parseAddress(`mqtt://127.0.0.1:${port}`), { tls: {}, caSetting: 'tls.ca' })
  const accept = (_message: unknown, acknowledge: () => void): void => acknowledge()
  const client = new MqttClient(socket, connect, accept, accept)
  try {
    await client.connect()
    const codes = await client.subscribe([
      { filter: '#', qos: 2, noLocal: false, retainAsPublished: false, retainHandling: 0 },
    ])
    if (!Array.isArray(codes)) throw new Error('A subscription has no reason codes')
    await client.publish(MESSAGE)
  } finally {
    client.abort('The run has ended')
  }
}

/** What a remote broker sends to a bridge. The first byte of an input selects the protocol version. */
export const target: FuzzTarget = {
  samples: () =>
    ([4, 5] as const).map((version) => {
      const turns = TURNS.map((packets) => Buffer.concat(packets.map((packet) => encodePacket(packet, version))))
      return Buffer.concat([Buffer.of(version), conversation(...turns)])
    }),
  run: (input) => withServer(replay(input.subarray(1)), (port) => bridge(port, input[0] === 4 ? 4 : 5)),
}
