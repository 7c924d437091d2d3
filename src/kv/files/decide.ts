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
  /** By node and field, the nodes for which an edit waits because it would delete data. */
  waiting: Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>
}

export interface Situation {
  self: string
  /** What this node's file says, or undefined if it lacks the subject. */
  file: Fields | undefined
  /** What the file said before. A node's first file is its own predecessor, and so edits nothing. */
  before: Fields
  /** The files of the other nodes that count. Null stands for one that is not known. */
  others: ReadonlyMap<string, Fields | null>
  deletes(field: string, from: Field, to: Field): boolean
  /** Whether the file leaves a field as it is, although it has another value. */
  keeps(field: string, from: Field, to: Field): boolean
  /** Whether a node whose file is not known accepts this node's value of a field. */
  accepts(node: string, field: string): boolean
}

export const NO_RECORD: FileRecord = { value: null, origins: {}, files: {}, waiting: {} }

export function decide(stored: FileRecord, situation: Situation): FileRecord {
  const { self, file, before, others, deletes, keeps, accepts } = situation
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
    const isDeleting = deletes(field, from, to)
    const opposed = [...others].filter(([node, theirs]) => {
      if (theirs === null) return !accepts(node, field)
      return theirs[field] !== to && (!isDeleting || deletes(field, theirs[field], to))
    })
    if (opposed.length === 0 || (isEdit && !isDeleting)) {
      value[field] = to
      origins[field] = self
    } else if (isDeleting && (isEdit || stored.waiting[self]?.[field])) {
      waits[field] = opposed.map(([node]) => node).sort()
    }
  }
  const waiting = defined({ ...stored.waiting, [self]: isEmpty(waits) ? undefined : waits })
  return { value: defined(value), origins, files, waiting }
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
