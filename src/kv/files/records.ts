/**
 * How the cluster metadata stores what the nodes' configuration files say.
 *
 *     files:<kind>     <key>           a {@link FileRecord} as JSON
 *     files-reported   <kind>/<node>   present once the node's first file is recorded completely, until the node is removed
 */
import { createHash } from 'node:crypto'
import { asBuffer } from '../../base/bytes/binary.ts'
import { isMapping } from '../../base/options/mapping.ts'
import type { MetaState, Setting } from '../meta/index.ts'
import type { Field, FileRecord } from './decide.ts'

export const REPORTED_SECTION = 'files-reported'
/** Starts a field that stands for a large or secret value. It is never shown. */
export const DIGEST_PREFIX = 'sha256:'
const SECTION_PREFIX = 'files:'

export interface ValueInForce {
  kind: string
  key: string
  field: string
  /** Null if it is not set, or cannot be shown. */
  value: NonNullable<Field> | null
  /** The node whose file supplied it. */
  origin: string | null
  /** The nodes whose file has the subject with another value. */
  differing: string[]
  /** An edit, and the nodes for which it waits. */
  waiting: { value: NonNullable<Field> | null; nodes: readonly string[] } | null
}

const decoded = new WeakMap<Setting, FileRecord | null>()

export function sectionOf(kind: string): string {
  return SECTION_PREFIX + kind
}

/** Returns a field that stands for a JSON value, whatever the order of its keys. */
export function digestField(value: unknown): string {
  const json = JSON.stringify(value, (_, item) =>
    isMapping(item) ? Object.fromEntries(Object.entries(item).sort(([a], [b]) => (a < b ? -1 : 1))) : item,
  )
  return DIGEST_PREFIX + createHash('sha256').update(json).digest('base64url').slice(0, 22)
}

export function hasReported(state: MetaState, kind: string, node: string): boolean {
  return state.setting(REPORTED_SECTION, `${kind}/${node}`) !== null
}

export function encodeFileRecord({ value, origins, files, waiting }: FileRecord): Uint8Array {
  return Buffer.from(JSON.stringify({ value, origins, files, waiting }))
}

/** Returns null if the record is damaged. The nodes then record their files again. */
export function decodeFileRecord(bytes: Uint8Array): FileRecord | null {
  try {
    const { value, origins, files, waiting }: FileRecord = JSON.parse(asBuffer(bytes).toString())
    const mappings = [value === null ? {} : value, origins, ...Object.values(files), ...Object.values(waiting)]
    return mappings.every(isMapping) ? { value, origins, files, waiting } : null
  } catch {
    return null
  }
}

export function fileRecord(state: MetaState, kind: string, key: string): FileRecord | null {
  const setting = state.setting(sectionOf(kind), key)
  if (setting === null) return null
  return decoded.getOrInsertComputed(setting, () => decodeFileRecord(setting.value))
}

/**
 * Lists every field that a file has set, of all kinds.
 * @param only restricts some kinds to these keys
 */
export function valuesInForce(state: MetaState, only: Readonly<Record<string, string[]>> = {}): ValueInForce[] {
  return kindsOf(state).flatMap((kind) =>
    [...(only[kind] ?? keysOf(state, kind))].flatMap((key) => valuesOfRecord(kind, key, fileRecord(state, kind, key))),
  )
}

/** Sorted, because each node's copy has its sections in the order in which it received them. */
function kindsOf(state: MetaState): string[] {
  const sections = [...state.settings.keys()].filter((section) => section.startsWith(SECTION_PREFIX))
  return sections.map((section) => section.slice(SECTION_PREFIX.length)).sort()
}

function keysOf(state: MetaState, kind: string): Iterable<string> {
  return state.settings.get(sectionOf(kind))?.keysFrom('') ?? []
}

/** Returns a text that changes whenever {@link valuesInForce} may give another result for this copy. */
export function filesVersion(state: MetaState): string {
  return kindsOf(state)
    .map((kind) => `${kind}=${state.changeCount(sectionOf(kind))}`)
    .join()
}

/** Yields every record, of all kinds. */
export function* allRecords(state: MetaState): Generator<{ kind: string; key: string; record: FileRecord }> {
  for (const kind of kindsOf(state)) {
    for (const key of keysOf(state, kind)) {
      const record = fileRecord(state, kind, key)
      if (record !== null) yield { kind, key, record }
    }
  }
}

export function valuesOfRecord(kind: string, key: string, record: FileRecord | null): ValueInForce[] {
  if (!record?.value) return []
  const { value, origins, files, waiting } = record
  return Object.keys(Object.assign({}, value, ...Object.values(files), ...Object.values(waiting))).map((field) => {
    const differs = (node: string): boolean => files[node]?.[field] !== value[field]
    const editor = Object.keys(waiting).find((node) => waiting[node]![field] && differs(node))
    return {
      kind,
      key,
      field,
      value: shown(value[field]),
      origin: origins[field] ?? null,
      differing: Object.keys(files).filter(differs),
      waiting: editor ? { value: shown(files[editor]?.[field]), nodes: waiting[editor]![field]! } : null,
    }
  })
}

/** Describes an option that has left the file, but whose inherited value is too low for the queue. */
export function heldRemovalText(key: string): string {
  return `${key}: its removal from the file waits, because it would drop jobs; drain or purge the queue and reload, or put the option back`
}

export function shown(field: Field): ValueInForce['value'] {
  return String(field).startsWith(DIGEST_PREFIX) ? null : (field ?? null)
}
