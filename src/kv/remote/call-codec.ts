import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import type { CommandBatch, QueryRequest } from '../client/transport.ts'
import { createFrameReader, createFrameWriter } from '../raft/frame-bytes.ts'
import { LOST, type ResponseCodec } from '../range/client-sessions.ts'
import { KEY_SPACE_NAMES, type KeySpaceName } from '../range/coprocessor.ts'
import { type Interval, NO_INTERVALS } from '../range/intervals.ts'

/** Serializes one key space's commands, queries and responses. */
export interface CallCodec<Command> {
  encode(commands: readonly Command[]): Uint8Array
  decode(bytes: Uint8Array): Command[]
  values: ResponseCodec
}

const VERSION = 1
const NAME_BYTES_MAX = 255
const STREAM_BYTES_MAX = 1_024
/**
 * Maximum number of storage keys in one batch of commands from another node. Only a bug or a hostile peer would send
 * more, so a larger batch is rejected as malformed.
 */
const KEYS_MAX = 65_536

/**
 * Reads the header of a request from another node, and returns the name of the key space that it is addressed to. The
 * caller decodes the rest with that key space's codec.
 */
export function keySpaceOf(cursor: BinaryReader): KeySpaceName {
  const version = cursor.u8()
  if (version !== VERSION) throw cursor.malformed(`unsupported version ${version}`)
  const keySpace = KEY_SPACE_NAMES[cursor.u8()]
  if (keySpace === undefined) throw cursor.malformed('unknown service')
  return keySpace
}

/** A buffer that is reused to encode command batches, because they can be large. */
const batchBytes = createFrameWriter()

/**
 * Encodes a command batch. The returned frame is valid until the next call.
 *
 * @param receipt the id for an early acknowledgement when a quorum has received the batch; 0 if none is wanted
 */
export function encodeBatch<Command>(
  keySpace: KeySpaceName,
  batch: CommandBatch<Command>,
  codec: CallCodec<Command>,
  receipt: number,
): Uint8Array {
  const bytes = begin(keySpace, batch, batchBytes)
  bytes.varint(receipt)
  const { stream, previous, first, count, answered, apart = NO_INTERVALS } = batch.run
  bytes.text(stream)
  for (const number of [previous, first, count, answered, batch.bytes]) bytes.varint(number)
  bytes.varint(batch.keys.length)
  for (const key of batch.keys) bytes.bytes(key)
  bytes.bytes(codec.encode(batch.commands))
  for (const [from, to] of apart) {
    bytes.varint(from)
    bytes.varint(to)
  }
  return bytes.view()
}

export function decodeBatch<Command>(
  cursor: BinaryReader,
  codec: CallCodec<Command>,
): CommandBatch<Command> & { receipt: number } {
  const range = cursor.name(NAME_BYTES_MAX)
  const epochVersion = cursor.varint()
  const receipt = cursor.varint()
  const stream = cursor.name(STREAM_BYTES_MAX)
  const run = {
    stream,
    previous: cursor.varint(),
    first: cursor.positive(),
    count: cursor.positive(),
    answered: cursor.varint(),
  }
  const bytes = cursor.varint()
  const count = cursor.varint()
  if (count > KEYS_MAX) throw cursor.malformed(`it has ${count} keys`)
  const keys: Uint8Array[] = []
  while (keys.length < count) keys.push(cursor.bytes())
  const commands = codec.decode(cursor.bytes())
  if (commands.length !== run.count)
    throw cursor.malformed('the number of commands differs from the count in the batch header')
  const batch = { range, epochVersion, run, keys, commands, bytes, early: receipt > 0, receipt }
  if (cursor.done) return batch
  const apart: Interval[] = []
  while (!cursor.done) apart.push([cursor.varint(), cursor.varint()])
  return { ...batch, run: { apart, ...run } }
}

export function encodeRequest<Query>(
  keySpace: KeySpaceName,
  request: QueryRequest<Query>,
  values: ResponseCodec,
): Uint8Array {
  const bytes = begin(keySpace, request)
  bytes.bytes(request.key)
  bytes.u8(request.linearizable ? 1 : 0)
  bytes.bytes(values.encode([request.query]))
  if (request.witness !== undefined) {
    bytes.varint(request.witness.replica)
    bytes.varint(request.witness.term)
  }
  return bytes.view()
}

export function decodeRequest<Query>(cursor: BinaryReader, values: ResponseCodec): QueryRequest<Query> {
  const range = cursor.name(NAME_BYTES_MAX)
  const epochVersion = cursor.varint()
  const key = cursor.bytes()
  const linearizable = cursor.flag()
  const [query] = values.decode(cursor.bytes()) as Query[]
  const witness = cursor.done ? undefined : { replica: cursor.positive(), term: cursor.varint() }
  cursor.end()
  return { range, epochVersion, key, query: query as Query, linearizable, witness }
}

/**
 * Encodes the responses to a batch of commands. `LOST` marks a retried command that was already applied and whose
 * response is no longer available. The positions of those commands are encoded separately.
 */
export function encodeResponses(responses: readonly unknown[], values: ResponseCodec): Uint8Array {
  const lost: number[] = []
  for (let at = 0; at < responses.length; at++) if (responses[at] === LOST) lost.push(at)
  const bytes = createFrameWriter()
  bytes.varints(lost)
  bytes.bytes(values.encode(lost.length === 0 ? responses : responses.map((each) => (each === LOST ? null : each))))
  return bytes.view()
}

export function decodeResponses<Response>(frame: Uint8Array, values: ResponseCodec): (Response | typeof LOST)[] {
  const cursor = createFrameReader(frame, 'range responses')
  const lost = Array.from({ length: Math.min(cursor.varint(), KEYS_MAX) }, () => cursor.varint())
  const responses = values.decode(cursor.bytes()) as (Response | typeof LOST)[]
  for (const at of lost) if (at < responses.length) responses[at] = LOST
  return responses
}

function begin(
  keySpace: KeySpaceName,
  call: { range: string; epochVersion: number },
  bytes = createFrameWriter(),
): BinaryWriter {
  bytes.clear()
  bytes.u8(VERSION)
  bytes.u8(KEY_SPACE_NAMES.indexOf(keySpace))
  bytes.text(call.range)
  bytes.varint(call.epochVersion)
  return bytes
}
