import { asBuffer, BinaryWriter } from '../../../base/bytes/binary.ts'
import { listOf, struct, TEXT, VARINT } from '../../../base/bytes/fields.ts'
import { packOptions, type SubscriptionOptions, unpackOptions } from '../../../dist/index.ts'
import type { QoS } from '../../../domain/message.ts'
import type { InboxSubscription, OwedRetained, StreamPosition } from '../../contract.ts'
import { type SubscriptionExtension as Extension, readExtension, writeExtension } from '../../store/extensions.ts'
import { RECORD_VERSION } from '../../store/records.ts'
import { createRecordReader, damaged } from '../../store/wire.ts'

const SUBSCRIPTION_BYTES = 6
const IS_PENDING = 16
/** Marks a subscription that ends with a stream position. Since late 0.2.0. */
const HAS_POSITION = 32
/** Marks a pending subscription that ends with a `SubscriptionExtension` (since 0.8.0). */
const HAS_EXTENSION = 64

export const POSITION = struct<StreamPosition>({ id: TEXT, offsets: listOf(VARINT) })

/** A subscription with a position has no route, so it is never stored as pending. */
export function encodeSubscription(options: SubscriptionOptions, pending: boolean, position?: StreamPosition): Buffer {
  if (position === undefined) return encodeRecord(options, pending ? IS_PENDING : 0)
  const writer = new BinaryWriter(32 + position.offsets.length * 4)
  POSITION.write(writer, position)
  return encodeRecord(options, HAS_POSITION, writer.view())
}

/** A client's subscriptions mostly have the same extension, so the last one is remembered (benchmark: `gateway`). */
let last: { extension: Extension; bytes: Buffer } | null = null

function encodeExtension(extension: Extension): Buffer {
  const known = last?.extension
  const isKnown =
    known !== undefined &&
    known.retainHandling === extension.retainHandling &&
    known.owedOptions === extension.owedOptions &&
    known.earlierUpTo === extension.earlierUpTo &&
    known.sentUntilMs === extension.sentUntilMs &&
    known.sentUpTo === extension.sentUpTo &&
    known.qos0SentUpTo === extension.qos0SentUpTo &&
    known.runs === extension.runs
  if (isKnown) return last!.bytes
  const writer = new BinaryWriter(24)
  writeExtension(writer, 'SubscriptionExtension', extension)
  last = { extension, bytes: Buffer.from(writer.view()) }
  return last.bytes
}

function decodeExtension(record: Buffer): Extension {
  if (last?.bytes.compare(record, SUBSCRIPTION_BYTES) === 0) return last.extension
  const reader = createRecordReader(record, SUBSCRIPTION_BYTES)
  const extension = readExtension(reader, 'SubscriptionExtension')
  reader.end()
  last = { extension, bytes: Buffer.from(record.subarray(SUBSCRIPTION_BYTES)) }
  return extension
}

export function encodePending(
  options: SubscriptionOptions,
  { retainHandling, owed }: { retainHandling?: number; owed?: OwedRetained | null | undefined },
): Buffer {
  if (retainHandling === undefined && owed === undefined) return encodeSubscription(options, true)
  let extension: Extension = retainHandling === undefined ? {} : { retainHandling }
  if (owed) {
    const { options: owedOptions, ...rest } = owed
    extension = { owedOptions: packOptions(owedOptions), ...extension, ...rest }
  }
  return encodeRecord(options, IS_PENDING | HAS_EXTENSION, encodeExtension(extension))
}

function encodeRecord(options: SubscriptionOptions, state: number, rest?: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(SUBSCRIPTION_BYTES + (rest?.length ?? 0))
  bytes[0] = RECORD_VERSION
  bytes[1] = options.qos | (options.noLocal ? 4 : 0) | (options.retainAsPublished ? 8 : 0) | state
  bytes.writeUInt32BE(options.subscriptionId, 2)
  if (rest !== undefined) bytes.set(rest, SUBSCRIPTION_BYTES)
  return bytes
}

export function decodeSubscription(filter: string, bytes: Uint8Array): InboxSubscription {
  const source = asBuffer(bytes)
  const flags = source[1] ?? 0
  const isLonger = (flags & (HAS_POSITION | HAS_EXTENSION)) !== 0
  if (
    (isLonger ? source.length <= SUBSCRIPTION_BYTES : source.length !== SUBSCRIPTION_BYTES) ||
    source[0] !== RECORD_VERSION
  )
    throw damaged('a stored subscription record has the wrong length or version')
  const subscription: InboxSubscription = {
    filter,
    options: {
      qos: (flags & 3) as QoS,
      noLocal: (flags & 4) !== 0,
      retainAsPublished: (flags & 8) !== 0,
      subscriptionId: source.readUInt32BE(2),
    },
    pending: (flags & IS_PENDING) !== 0,
  }
  if (!isLonger) return subscription
  if ((flags & HAS_POSITION) !== 0) {
    const reader = createRecordReader(source, SUBSCRIPTION_BYTES)
    subscription.position = POSITION.read(reader)
    reader.end()
    return subscription
  }
  const { retainHandling, owedOptions, ...rest } = decodeExtension(source)
  if (retainHandling !== undefined) subscription.retainHandling = retainHandling
  else if (owedOptions === undefined) subscription.owed = null
  else subscription.owed = { options: unpackOptions(owedOptions), earlierUpTo: 0, ...rest }
  return subscription
}

/** Subscriptions with their filters, as a field of a command. */
export const SUBSCRIPTIONS = listOf<InboxSubscription>({
  write(writer, subscription) {
    const { filter, options, pending, position } = subscription
    const isPending = pending && position === undefined
    writer.text(filter)
    writer.bytes(isPending ? encodePending(options, subscription) : encodeSubscription(options, pending, position))
  },
  read: (reader) => decodeSubscription(reader.text(), reader.bytes()),
})
