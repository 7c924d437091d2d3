import { asBuffer } from '../../base/bytes/binary.ts'
import { compareBytes } from '../engine/bytes.ts'
import { demand, type Pass } from '../range/reconcile.ts'
import {
  countKey,
  decodeRecord,
  decodeRecordKey,
  kindOfKey,
  numberValue,
  readNumber,
  revisionKey,
} from '../records/schema.ts'
import type { Setting } from './contract.ts'
import { readRecord, readTotals, recordsStart, type SettingTotals, totalsKey, totalsValue } from './schema.ts'
import { countChange, totalsOf } from './setting-limits.ts'

/**
 * Reconciles the cluster's metadata. Every record must decode, no version may exceed its revision, and the counts must
 * match the records.
 * @param verifySetting throws if the feature that owns a setting cannot read its value
 */
export function reconcileMeta(pass: Pass, verifySetting?: (setting: Setting) => void): void {
  const found = { revision: 0, settings: 0, bytes: 0 }
  const bySection = new Map<string, SettingTotals>()
  const foundIn = (section: string) => bySection.get(section) ?? bySection.set(section, totalsOf([])).get(section)!
  pass.visit({ end: revisionKey }, (key, value) => {
    if (compareBytes(key, totalsKey) === 0) return
    demand(compareBytes(key, recordsStart) >= 0, OUTSIDE)
    const change = readRecord(key, value)
    if (change.type !== 'setting') return
    found.revision = Math.max(found.revision, change.setting.version)
    found.settings++
    found.bytes += key.length + change.setting.value.length
    countChange(foundIn(change.setting.section), null, change.setting.value)
    verifySetting?.(change.setting)
  })
  pass.check(totalsKey, () => {
    const {
      revision,
      settings,
      bytes,
      sections = new Map<string, SettingTotals>(),
    } = readTotals(pass.scope.reader.get(totalsKey))
    pass.expect(
      found.revision <= revision,
      `${CORRUPT} a setting's version is higher than the latest metadata revision`,
    )
    expectCount(pass, totalsKey, settings, found.settings)
    pass.expect(bytes === found.bytes, `${CORRUPT} the settings should have ${bytes} bytes, but have ${found.bytes}`)
    for (const [section, counted] of sections) {
      const actual = foundIn(section)
      const isRight = counted.settings === actual.settings && counted.bytes === actual.bytes
      pass.expect(isRight, `${CORRUPT} the totals of the section "${section}" differ from its settings`)
      sections.set(section, actual)
    }
    pass.set(totalsKey, totalsValue({ ...found, sections, revision: Math.max(revision, found.revision) }))
  })
  if (pass.affects({ start: revisionKey })) reconcileTables(pass)
}

const CORRUPT = 'Corrupt cluster metadata:'
const OUTSIDE = `${CORRUPT} a stored key is outside the key space of metadata records`

/** Reconciles the tables of records, such as users, roles and bans. */
function reconcileTables(pass: Pass): void {
  const { reader } = pass.scope
  /** The number of records found for each count, by the count's key as latin1 text. */
  const counts = new Map<string, number>()
  const add = (key: Uint8Array, by: number): void => {
    const text = asBuffer(key).toString('latin1')
    counts.set(text, (counts.get(text) ?? 0) + by)
  }
  let [revision, latest] = [0, 0]
  pass.visit({ start: revisionKey }, (key, value) => {
    const kind = kindOfKey(key)
    demand(kind !== null, OUTSIDE)
    if (kind === 'count') add(key, 0)
    if (kind === 'revision') revision = readNumber(reader, revisionKey)
    if (kind !== 'record') return
    const recordKey = decodeRecordKey(key)
    const { table, tenant } = recordKey
    add(countKey(table), 1)
    add(countKey(table, tenant), 1)
    const { version } = decodeRecord(recordKey, value)
    latest = Math.max(latest, revision, version)
    const reason = `${CORRUPT} a record in the table "${table}" is newer than the latest revision`
    if (!pass.expect(version >= 1 && version <= revision, reason)) pass.set(revisionKey, numberValue(latest))
    else if (table === 'users') pass.report.count?.(tenant, table)
  })
  for (const [text, found] of counts) {
    const key = Buffer.from(text, 'latin1')
    pass.check(key, () => {
      expectCount(pass, key, readNumber(reader, key), found)
      pass.set(key, found === 0 ? null : numberValue(found))
    })
  }
}

function expectCount(pass: Pass, key: Uint8Array, counted: number, found: number): void {
  pass.expect(counted === found, `${CORRUPT} a stored count differs from the number of records by ${counted - found}`)
  if (found < counted)
    pass.report.loss?.('missing', key, (records) => `${counted - found} of the ${counted} ${records}`)
}
