import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { BYTES, listOf, STRICT_TEXT, type UnionOf, VARINT, variants } from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Interval, Intervals } from './intervals.ts'
import { COPIED_DESCRIPTOR } from './schema.ts'
import { createEntryReader, createEntryWriter } from './wire.ts'

/** An entry in a range's log. It contains every input that affects the result, so all replicas reach the same state. */
export type Entry<Command> = CommandsEntry<Command> | AdminEntry

export type SplitEntry = Extract<AdminEntry, { type: 'split' }>
export type MergeCommitEntry = Extract<AdminEntry, { type: 'merge-commit' }>

/**
 * The Raft log entries for the steps of merging two adjacent ranges: see {@link MergeState}. `freeze` and `thaw` go
 * into the log of the range with the higher keys, which is absorbed. The others go into the log of the range that
 * absorbs it.
 */
export type MergeEntry = Exclude<AdminEntry, SplitEntry>

interface EntryHead {
  /** The version of the key space's state machine logic (its coprocessor) with which this log entry must be applied. */
  logic: number
  /** Timestamp in ms since 1970: the later of the leader's clock and the previous entry's timestamp. */
  nowMs: number
  /**
   * The version that the range's key boundaries had when this log entry was proposed. If a split or merge has changed
   * the version by the time the entry is applied, the entry is rejected.
   */
  epochVersion: number
}

export interface CommandsEntry<Command> extends EntryHead {
  type: 'commands'
  runs: readonly Run[]
  /** The commands in this log entry, from all the client batches that it combines, in order. */
  commands: readonly Command[]
}

/** The fields that follow the head of an entry without commands. */
const ADMIN_FIELDS = {
  /** Splits the range at `key`. `child` is the id of the new range, which starts at that key. */
  split: { key: BYTES, child: STRICT_TEXT },
  /** Starts merging the adjacent range with the next higher keys into this range. */
  'merge-begin': {
    right: STRICT_TEXT,
    /** The version of the key boundaries of the right-hand range that is to be merged. */
    version: VARINT,
    /** The version of this range's replica set at the time the merge was proposed. */
    confVersion: VARINT,
    /** The stores that hold the replicas of the right-hand range that is to be merged. */
    stores: listOf(STRICT_TEXT),
  },
  /**
   * Completes a range merge. It is proposed only once every replica of the right-hand range has persisted its log up to
   * `index`, the entry that froze that range.
   */
  'merge-commit': {
    /** The descriptor of the right-hand range at the time it was frozen for the merge. */
    right: COPIED_DESCRIPTOR,
    index: VARINT,
    term: VARINT,
  },
  'merge-cancel': { right: STRICT_TEXT, version: VARINT },
  'merge-end': { right: STRICT_TEXT, version: VARINT },
  /**
   * When two adjacent ranges merge, this entry freezes the one with the higher keys. That range applies no further
   * commands, so that its neighbour `left` can absorb it.
   */
  freeze: { left: STRICT_TEXT, confVersion: VARINT },
  /** Unfreezes the right-hand range after a cancelled merge, and increments the version of its key boundaries. */
  thaw: {},
}

type AdminEntry = EntryHead & UnionOf<typeof ADMIN_FIELDS>
const ADMIN_ENTRIES = variants<AdminEntry, keyof EntryHead>(ADMIN_FIELDS)

/**
 * A batch of consecutively numbered commands from one sender, starting at `first`.
 *
 * To keep the order, a range applies the batch only after the command `previous`: the sender's preceding pending
 * command, or else its last acknowledged one. Any commands numbered in between were abandoned, or went to another range
 * after a split.
 */
export interface Run {
  /**
   * A globally unique id for one sender's sequence of numbered commands. It changes when the sender restarts. Empty for
   * unnumbered commands that the range issues itself, such as expiries.
   */
  stream: string
  previous: number
  first: number
  count: number
  /**
   * The client has received the responses to all its commands up to this sequence number. The range no longer needs to
   * cache those responses for retries.
   */
  answered: number
  /**
   * The sequence numbers of the sender's earlier commands that went to another range after a split. They lie between
   * `previous` and `first`. These commands are still pending, and may arrive here if the two ranges merge again.
   */
  apart?: Intervals
}

const FORMAT = 1
const KINDS = [
  'commands',
  'split',
  'merge-begin',
  'merge-commit',
  'merge-cancel',
  'merge-end',
  'freeze',
  'thaw',
] as const

/** Whether an encoded log entry is the one that completes a range merge (`merge-commit`). Reads only the type byte. */
export function isMergeCommit(bytes: Uint8Array): boolean {
  return KINDS[bytes[1] ?? 0] === 'merge-commit'
}

export function encodeEntry<Command>(
  entry: Entry<Command>,
  encode: (commands: readonly Command[]) => Uint8Array,
): Uint8Array {
  const writer = createEntryWriter()
  writer.u8(FORMAT)
  writer.u8(KINDS.indexOf(entry.type))
  writer.varint(entry.logic)
  writer.varint(entry.nowMs)
  writer.varint(entry.epochVersion)
  if (entry.type !== 'commands') {
    ADMIN_ENTRIES.write(writer, entry)
    return writer.view()
  }
  writer.varint(entry.runs.length)
  for (const run of entry.runs) {
    writer.text(run.stream)
    writer.varint(run.previous)
    writer.varint(run.first)
    writer.varint(run.count)
    writer.varint(run.answered)
  }
  writer.bytes(encode(entry.commands))
  encodeApart(writer, entry.runs)
  return writer.view()
}

/**
 * Decodes an entry of a range's Raft log.
 * @param logicMax the highest version of the state machine logic that this node supports. The commands of an entry with
 * a later version are not decoded, and the range halts at that entry.
 */
export function decodeEntry<Command>(
  bytes: Uint8Array,
  decode: (entry: Uint8Array) => Command[],
  logicMax = Number.POSITIVE_INFINITY,
): Entry<Command> {
  const reader = createEntryReader(bytes)
  const format = reader.u8()
  const type = KINDS[reader.u8()]
  if (format !== FORMAT || type === undefined) {
    throw new BrokerError(
      'STORAGE_FAILED',
      `Cannot read a Raft log entry: this version does not support its format (${format}) or its entry type`,
    )
  }
  const head = { logic: reader.varint(), nowMs: reader.varint(), epochVersion: reader.varint() }
  if (type !== 'commands') {
    const entry = ADMIN_ENTRIES.read(reader, { type, ...head })
    reader.end()
    return entry
  }
  const runs: Run[] = []
  for (let left = reader.varint(); left > 0; left--) {
    runs.push({
      stream: reader.strictText(),
      previous: reader.varint(),
      first: reader.varint(),
      count: reader.varint(),
      answered: reader.varint(),
    })
  }
  const encoded = reader.bytes()
  const commands = head.logic > logicMax ? [] : decode(encoded)
  if (!reader.done) decodeApart(reader, runs)
  reader.end()
  return { type, ...head, runs, commands }
}

/**
 * Appends an optional trailer to the Raft log entry. For each batch of commands, it lists the sequence numbers that are
 * missing because a range split sent those commands elsewhere. Such gaps are rare.
 */
function encodeApart(writer: BinaryWriter, runs: readonly Run[]): void {
  runs.forEach(({ apart }, i) => {
    if (apart === undefined || apart.length === 0) return
    writer.varint(i)
    writer.varint(apart.length)
    for (const [from, to] of apart) {
      writer.varint(from)
      writer.varint(to)
    }
  })
}

function decodeApart(reader: BinaryReader, runs: Run[]): void {
  while (!reader.done) {
    const run = runs[reader.varint()]
    const apart = Array.from({ length: reader.varint() }, (): Interval => [reader.varint(), reader.varint()])
    if (run !== undefined) run.apart = apart
  }
}

/**
 * Returns the commands of a log entry that must be applied. It leaves out rejected commands, and retried commands that
 * were already applied. If none is left out, the result is the entry's own array, not a copy.
 */
export function freshCommands<Command>(
  entry: CommandsEntry<Command>,
  admissions: readonly { repeated: number; error: BrokerError | null }[],
): readonly Command[] {
  if (admissions.every(({ repeated, error }) => repeated === 0 && error === null)) return entry.commands
  const commands: Command[] = []
  let at = 0
  entry.runs.forEach((run, i) => {
    const { repeated, error } = admissions[i]!
    if (error === null) for (let j = at + repeated; j < at + run.count; j++) commands.push(entry.commands[j]!)
    at += run.count
  })
  return commands
}
