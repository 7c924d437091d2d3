/** Decides what one node's configuration file does to a stored value. README.md states the rules. */

/** Undefined stands for a field that a file omits. */
export type Field = string | number | boolean | undefined
export type Fields = Readonly<Record<string, Field>>

/** What the cluster stores about one subject, such as a stream or a tenant's settings. */
export interface FileRecord {
  /** The value in force, or null while there is none. */
  value: Fields | null
  /** By field, the node whose file supplied the value in force. */
  origins: Readonly<Record<string, string>>
  /** By node, what its file last said. A file without the subject has no entry. */
  files: Readonly<Record<string, Fields>>
  /** By node and field, the nodes for which an edit waits. Only such an edit can change a value later. */
  waiting: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>
}

export interface Situation {
  self: string
  /** What this node's file says, or undefined if it lacks the subject. */
  file: Fields | undefined
  /** What the file said before. A file without a record is its own predecessor. */
  before: Fields
  /** Whether this is the first file of a node that has joined since the cluster began to record files. */
  isNew: boolean
  /** Whether edits cannot explain the value in force, because it predates the records or comes from a backup. */
  isUntracked(field: string): boolean
  /** The files of the other nodes that count. Null stands for one that is not known. */
  others: ReadonlyMap<string, Fields | null>
  isStopped(node: string): boolean
  deletes(field: string, from: Field, to: Field): boolean
  /** Whether the file leaves a field as it is, although it has another value. */
  keeps(field: string, from: Field, to: Field): boolean
  /** Whether an edit must wait, although no node opposes it. */
  holds?(field: string): boolean
}

export const NO_RECORD: FileRecord = { value: null, origins: {}, files: {}, waiting: {} }

export function decide(stored: FileRecord, situation: Situation): FileRecord {
  const { self, file, before, others, deletes, keeps } = situation
  const files = defined({ ...stored.files, [self]: file })
  if (stored.value === null) return { ...NO_RECORD, ...firstValue(situation), files }
  const [value, origins] = [{ ...stored.value }, { ...stored.origins }]
  const waits: Record<string, string[]> = {}
  for (const field of Object.keys({ ...value, ...file })) {
    const [from, to] = [value[field], file?.[field]]
    if (from === to) origins[field] ??= self
    // A command has applied this file's waiting edit.
    if (from === to && stored.waiting[self]?.[field] && others.get(origins[field]!)?.[field] !== to)
      origins[field] = self
    if (from === to || keeps(field, from, to)) continue
    const isEdit = before[field] !== to
    const isPending = stored.waiting[self]?.[field] !== undefined || isNewValue(stored, situation, field)
    if (isEdit || isPending) {
      const isDeleting = deletes(field, from, to)
      const opposed = dissenters(situation, field).filter((node) => {
        const theirs = others.get(node)
        if (isDeleting && (!theirs || deletes(field, theirs[field], to))) return true
        // Of two waiting edits that delete data, the one that keeps more applies.
        if (isEdit || (isDeleting && stored.waiting[node]?.[field])) return false
        return !situation.isStopped(node)
      })
      if (opposed.length > 0 || situation.holds?.(field)) {
        waits[field] = opposed.sort()
        continue
      }
    } else if (!situation.isUntracked(field) || to === undefined || dissenters(situation, field).length > 0) {
      continue
    }
    value[field] = to
    origins[field] = self
  }
  const waiting = defined({ ...stored.waiting, [self]: isEmpty(waits) ? undefined : waits })
  return { value: defined(value), origins, files, waiting }
}

/** Returns the other nodes that are not known to have this node's value of a field. */
function dissenters({ file, others }: Situation, field: string): string[] {
  return [...others].flatMap(([node, theirs]) => (theirs !== null && theirs[field] === file?.[field] ? [] : node))
}

/** Whether a new node's file has a value that no other file has, except as an edit that still waits. */
function isNewValue(stored: FileRecord, { file, others, isNew }: Situation, field: string): boolean {
  const to = file?.[field]
  if (!isNew || to === undefined) return false
  return isWaiting(stored, field, to) || [...others.values()].every((theirs) => theirs?.[field] !== to)
}

/** Whether an edit of a field to this value waits for other nodes. */
export function isWaiting({ files, waiting }: FileRecord, field: string, value: Field): boolean {
  return Object.keys(waiting).some((node) => field in waiting[node]! && files[node]?.[field] === value)
}

/** Once all files are known, takes each field from the one that keeps the most data. */
function firstValue({ self, file = {}, others, deletes }: Situation): Partial<FileRecord> {
  const value = { ...file }
  const origins = Object.fromEntries(Object.keys(file).map((field) => [field, self]))
  if ([...others.values()].includes(null)) return {}
  for (const field of Object.keys(Object.assign({}, file, ...others.values()))) {
    for (const [node, theirs] of others) {
      if (theirs![field] === value[field] || !deletes(field, theirs![field], value[field])) continue
      value[field] = theirs![field]
      origins[field] = node
    }
  }
  return { value: defined(value), origins }
}

export function isEmpty(mapping: object | null): boolean {
  return mapping === null || Object.keys(mapping).length === 0
}

/** Drops the undefined entries, as JSON does. */
export function defined<Value>(mapping: Readonly<Record<string, Value | undefined>>): Record<string, Value> {
  return Object.fromEntries(Object.entries(mapping).filter((entry): entry is [string, Value] => entry[1] !== undefined))
}
