/** Encodes requests by hand, because client libraries refuse to send the unusual ones. */
import * as wire from '../../clients/conformance/wire.ts'
import { ECHO } from './conversation.ts'

export type Header = readonly [name: string, value: string]

export const UPGRADE: Header[] = [
  ['Connection', 'Upgrade'],
  ['Upgrade', 'websocket'],
  ['Sec-WebSocket-Version', '13'],
  ['Sec-WebSocket-Key', 'dGhlIHNhbXBsZSBub25jZQ=='],
  ['Sec-WebSocket-Protocol', 'mqtt'],
]

export function httpHead(line: string, headers: readonly Header[]): Buffer {
  return Buffer.from(`${[line, ...headers.map((header) => header.join(':'))].join('\r\n')}\r\n\r\n`, 'latin1')
}

/** Returns a masked frame of less than 64 KiB. `first` has the FIN bit and the opcode. */
export function wsFrame(first: number, payload: Buffer): Buffer {
  const length = payload.length < 126 ? [wire.u8(0x80 | payload.length)] : [wire.u8(0xfe), wire.u16(payload.length)]
  return Buffer.concat([wire.u8(first), ...length, wire.hex('55 55 55 55'), payload.map((byte) => byte ^ 0x55)])
}

export function proxyTlv(type: number, ...value: Uint8Array[]): Buffer {
  return Buffer.concat([wire.u8(type), wire.string(Buffer.concat(value))])
}

export function proxyV2(command: number, family: number, ...rest: Uint8Array[]): Buffer {
  return Buffer.concat([Buffer.from('\r\n\r\n\0\r\nQUIT\n'), wire.u8(0x20 | command), proxyTlv(family, ...rest)])
}

export const H2 = { DATA: 0, HEADERS: 1, RST_STREAM: 3, SETTINGS: 4, PING: 6, GOAWAY: 7, WINDOW_UPDATE: 8 } as const
export const END_STREAM = 1
const END_HEADERS = 4

export function h2Frame(type: number, flags: number, stream: number, payload: Buffer = Buffer.alloc(0)): Buffer {
  return Buffer.concat([wire.u32((payload.length << 8) | type), wire.u8(flags), wire.u32(stream), payload])
}

/** Encodes each header as a literal without indexing (RFC 7541, 6.2.2). */
export function h2Headers(stream: number, headers: readonly Header[], flags = 0): Buffer {
  const text = (value: string) => [
    value.length < 127 ? wire.u8(value.length) : Buffer.concat([wire.u8(127), wire.varint(value.length - 127)]),
    Buffer.from(value, 'latin1'),
  ]
  const block = headers.flatMap(([name, value]) => [wire.u8(0), ...text(name), ...text(value)])
  return h2Frame(H2.HEADERS, END_HEADERS | flags, stream, Buffer.concat(block))
}

export function grpcHeaders(path: string, method = 'POST', type = 'application/grpc'): Header[] {
  const target = { ':method': method, ':scheme': 'http', ':authority': '127.0.0.1', ':path': path }
  return Object.entries({ ...target, 'content-type': type, te: 'trailers' })
}

export function grpcMessage(message: Uint8Array, flag = 0): Buffer {
  return Buffer.concat([wire.u8(flag), wire.u32(message.length), message])
}

export function protoField(number: number, value: string): Buffer {
  return Buffer.concat([wire.varint((number << 3) | 2), wire.varint(Buffer.byteLength(value)), Buffer.from(value)])
}

export const REFLECTION = '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo'

/** Returns a connection with these frames, and then a call whose response has {@link ECHO}. */
export function h2Connection(...frames: Buffer[]): Buffer {
  const last = 1_001
  return Buffer.concat([
    Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
    h2Frame(H2.SETTINGS, 0, 0),
    h2Frame(H2.WINDOW_UPDATE, 0, 0, wire.u32(2 ** 24)),
    ...frames,
    h2Headers(last, grpcHeaders(REFLECTION)),
    h2Frame(H2.DATA, END_STREAM, last, grpcMessage(protoField(7, ECHO))),
  ])
}
