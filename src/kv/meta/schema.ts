import { asBuffer, type BinaryReader, type BinaryWriter } from '../../base/bytes/binary.ts'
import { BOOLEAN, type Field, listOf, SLICED_BYTES, STRICT_TEXT, struct, U8, VARINT } from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../domain/ids.ts'
import { createEntryReader, createEntryWriter } from '../range/wire.ts'
import type { ClusterRecord, MetaChange, MetaMember, Origin, RemovedNode, Setting } from './contract.ts'

/**
 * The storage layout of the cluster metadata. Each line shows a key, then what the record describes and its fields.
 *
 *     0x01                    -> the cluster: id | name | founder | foundedMs
 *     0x02 keySpace           -> who may create the key space's first range: store | created u8
 *     0x03 section 0x00 name  -> a setting: setting's version varint | value
 *     0x04 gate               -> an enabled feature gate: no fields
 *     0x05 node id            -> a member: incarnation varint | flags u8 | feature count varint | features
 *     0x06 node id            -> a removed node: time of removal in ms
 *     0x07                    -> totals: revision varint | number of settings varint | their bytes varint,
 *                                then for each counted section: name | number of settings varint | value bytes varint
 *
 * Every value begins with a format version (u8). Names are UTF-8 and never contain U+0000. The keys from 0x10 on belong
 * to `kv/records`.
 */
const RECORD_VERSION = 1
const CLUSTER = 1
const ORIGIN = 2
const SETTING = 3
const GATE = 4
const MEMBER = 5
const GONE = 6
const TOTALS = 7
const FENCED = 1
const LEAVING = 2

export const clusterKey = Buffer.from([CLUSTER])
export const totalsKey = Buffer.from([TOTALS])
/**
 * The start and end of the key span that holds all cluster metadata records except the totals. These records are sent
 * in a snapshot of the metadata.
 */
export const recordsStart = Buffer.from([CLUSTER])
export const recordsEnd = Buffer.from([TOTALS])

export function originKey(keySpace: string): Uint8Array {
  return named(ORIGIN, keySpace)
}

export function settingKey(section: string, name: string): Uint8Array {
  return named(SETTING, `${section}\0${name}`)
}

/** Returns the keys of a section's settings whose names start with `prefix`. UTF-8 never contains the byte 0xff. */
export function settingBounds(section: string, prefix: string): { start: Uint8Array; end: Uint8Array } {
  const start = settingKey(section, prefix)
  return { start, end: Buffer.concat([start, Buffer.of(0xff)]) }
}

export function gateKey(gate: string): Uint8Array {
  return named(GATE, gate)
}

export function memberKey(host: string): Uint8Array {
  return named(MEMBER, host)
}

export function goneKey(host: string): Uint8Array {
  return named(GONE, host)
}

export const SETTINGS = { start: Buffer.from([SETTING]), end: Buffer.from([SETTING + 1]) }
export const GATES = { start: Buffer.from([GATE]), end: Buffer.from([GATE + 1]) }
export const MEMBERS = { start: Buffer.from([MEMBER]), end: Buffer.from([MEMBER + 1]) }

function named(kind: number, name: string): Uint8Array {
  const text = Buffer.from(name)
  const key = Buffer.allocUnsafeSlow(1 + text.length)
  key[0] = kind
  key.set(text, 1)
  return key
}

const HOST = STRICT_TEXT as Field<NodeId>
const CLUSTER_FIELDS = struct<ClusterRecord>({ id: STRICT_TEXT, name: STRICT_TEXT, founder: HOST, foundedMs: VARINT })
const ORIGIN_FIELDS = struct({ store: HOST, created: BOOLEAN })
const SETTING_FIELDS = struct({ version: VARINT, value: SLICED_BYTES })
const MEMBER_FIELDS = struct({ incarnation: VARINT, flags: U8, features: listOf(STRICT_TEXT) })

export function clusterValue(cluster: ClusterRecord): Uint8Array {
  return write(CLUSTER_FIELDS, cluster)
}

export function originValue(origin: Origin): Uint8Array {
  return write(ORIGIN_FIELDS, origin)
}

export function settingValue(setting: Setting): Uint8Array {
  return write(SETTING_FIELDS, setting)
}

export function gateValue(): Uint8Array {
  return begin().view()
}

export function memberValue({ incarnation, fenced, leaving, features }: MetaMember): Uint8Array {
  return write(MEMBER_FIELDS, { incarnation, flags: (fenced ? FENCED : 0) | (leaving ? LEAVING : 0), features })
}

export function goneValue({ goneMs }: RemovedNode): Uint8Array {
  return write(VARINT, goneMs)
}

/** The number of some settings, and the size of their values. */
export interface SettingTotals {
  settings: number
  bytes: number
}

export interface MetaTotals {
  /** The revision of the cluster metadata: the number of Raft entries that have changed it. */
  revision: number
  settings: number
  /** The total size in bytes of the keys and values of all settings in the cluster metadata. */
  bytes: number
  /** The sections whose limit has been checked since the gate `tenant-lifecycle` opened. Absent if there are none. */
  sections?: Map<string, SettingTotals>
}

export function totalsValue({ revision, settings, bytes, sections }: MetaTotals): Uint8Array {
  const writer = begin()
  writer.varint(revision)
  writer.varint(settings)
  writer.varint(bytes)
  for (const [section, totals] of sections ?? []) {
    writer.text(section)
    writer.varint(totals.settings)
    writer.varint(totals.bytes)
  }
  return writer.view()
}

export function readTotals(value: Uint8Array | undefined): MetaTotals {
  if (value === undefined) return { revision: 0, settings: 0, bytes: 0 }
  return read(value, (reader) => {
    const totals: MetaTotals = { revision: reader.varint(), settings: reader.varint(), bytes: reader.varint() }
    while (!reader.done) {
      totals.sections ??= new Map()
      totals.sections.set(reader.text(), { settings: reader.varint(), bytes: reader.varint() })
    }
    return totals
  })
}

/** A change that stores a record. */
export type StoredChange = Exclude<MetaChange, { type: 'setting-removed' }>

/** The inverse of {@link readRecord}. */
export function writeRecord(change: StoredChange): [key: Uint8Array, value: Uint8Array] {
  switch (change.type) {
    case 'cluster':
      return [clusterKey, clusterValue(change.cluster)]
    case 'origin':
      return [originKey(change.origin.service), originValue(change.origin)]
    case 'setting':
      return [settingKey(change.setting.section, change.setting.name), settingValue(change.setting)]
    case 'gate':
      return [gateKey(change.gate), gateValue()]
    case 'member':
      return [memberKey(change.member.host), memberValue(change.member)]
    case 'gone':
      return [goneKey(change.gone.host), goneValue(change.gone)]
  }
}

/**
 * Decodes a stored metadata record into the change that would create it. Throws STORAGE_FAILED if the record is
 * corrupt.
 */
export function readRecord(key: Uint8Array, value: Uint8Array): MetaChange {
  const name = asBuffer(key).toString('utf8', 1)
  switch (key[0]) {
    case CLUSTER:
      return { type: 'cluster', cluster: read(value, CLUSTER_FIELDS.read) }
    case ORIGIN:
      return { type: 'origin', origin: { service: name, ...read(value, ORIGIN_FIELDS.read) } }
    case SETTING:
      return { type: 'setting', setting: read(value, (reader) => readSetting(name, reader)) }
    case GATE:
      return { type: 'gate', gate: read(value, () => name) }
    case MEMBER:
      return { type: 'member', member: read(value, (reader) => readMember(name as NodeId, reader)) }
    case GONE:
      return { type: 'gone', gone: { host: name as NodeId, goneMs: read(value, VARINT.read) } }
    default:
      throw damaged(`a record has the unknown kind ${key[0]}`)
  }
}

function readSetting(path: string, reader: BinaryReader): Setting {
  const cut = path.indexOf('\0')
  if (cut < 0) throw damaged('the key of a stored setting has no section name')
  const { version, value } = SETTING_FIELDS.read(reader)
  return { section: path.slice(0, cut), name: path.slice(cut + 1), value, version }
}

function readMember(host: NodeId, reader: BinaryReader): MetaMember {
  const { incarnation, flags, features } = MEMBER_FIELDS.read(reader)
  return { host, incarnation, fenced: (flags & FENCED) !== 0, leaving: (flags & LEAVING) !== 0, features }
}

function begin(): BinaryWriter {
  const writer = createEntryWriter(32)
  writer.u8(RECORD_VERSION)
  return writer
}

function write<Value>(layout: Field<Value>, value: Value): Uint8Array {
  const writer = begin()
  layout.write(writer, value)
  return writer.view()
}

function read<T>(value: Uint8Array, body: (reader: BinaryReader) => T): T {
  const reader = createEntryReader(value)
  const version = reader.u8()
  if (version !== RECORD_VERSION) throw damaged(`a record has the unknown version ${version}`)
  const record = body(reader)
  reader.end()
  return record
}

function damaged(why: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read the cluster metadata: ${why}`)
}
