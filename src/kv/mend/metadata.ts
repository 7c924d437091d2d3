/** Rebuilds the bookkeeping of the meta range: the cluster's identity, its key spaces and its revisions. */

import type { NodeId } from '../../domain/ids.ts'
import { encodeFirstVoters, KEY_SPACES_SECTION } from '../controller/key-space-record.ts'
import { isLazyKeySpace } from '../key-spaces.ts'
import type { ClusterRecord, MetaChange, Setting } from '../meta/contract.ts'
import { GATE_HOLD } from '../meta/coprocessor.ts'
import { GATES, gateValue, readRecord, settingBounds, totalsKey, totalsValue, writeRecord } from '../meta/schema.ts'
import type { MetaState } from '../meta/state.ts'
import { appliedKey, decodeApplied } from '../range/schema.ts'
import { decodeRecordKey, kindOfKey, numberValue, revisionKey } from '../records/schema.ts'
import type { Mend } from './mend.ts'

export interface MetadataSources {
  storeId: NodeId
  /** The cluster as the node's files name it. */
  cluster: Pick<ClusterRecord, 'id' | 'name'> | null
  /** The metadata that the node has in memory. It is empty before the store has opened. */
  remembered: MetaState
}

export function restoreMetadata(mend: Mend, { storeId: store, cluster, remembered }: MetadataSources): void {
  if (mend.lost('cluster').length === 0) return
  for (const change of remembered.changes()) restoreChange(mend, change)
  if (cluster !== null)
    restoreChange(mend, { type: 'cluster', cluster: { ...cluster, founder: store, foundedMs: mend.nowMs } })
  for (const { service } of mend.ranges) {
    const value = encodeFirstVoters([{ store, incarnation: 0 }])
    if (isLazyKeySpace(service)) restoreSetting(mend, { section: KEY_SPACES_SECTION, name: service, value })
    else restoreChange(mend, { type: 'origin', origin: { service, store, created: true } })
  }
  // Gates whose keys are unknown open again when the node registers.
  for (const { key } of mend.lost('cluster', GATES)) if (key) mend.restore('cluster', key, gateValue())
  if (mend.lost('cluster', settingBounds(GATE_HOLD.section, GATE_HOLD.name)).some(({ key }) => key)) {
    restoreSetting(mend, { ...GATE_HOLD, value: new Uint8Array(0) })
  }
}

/** Stores a setting if it may have been lost. */
export function restoreSetting(mend: Mend, setting: Omit<Setting, 'version'>): void {
  restoreChange(mend, { type: 'setting', setting: { version: 1, ...setting } })
}

export function settingsOf(mend: Mend, section: string): Setting[] {
  const changes = Array.from(mend.rows('cluster', settingBounds(section, '')), ({ key, value }) =>
    readRecord(key, value),
  )
  return changes.flatMap((change) => (change.type === 'setting' ? change.setting : []))
}

function restoreChange(mend: Mend, change: MetaChange): void {
  if (change.type !== 'setting-removed') mend.restore('cluster', ...writeRecord(change))
}

/** Replaces lost revisions by numbers that are not below them. The reconciler then corrects the totals. */
export function restoreRevisions(mend: Mend, { remembered }: MetadataSources): void {
  const [range] = mend.rangesOf('cluster')
  // An entry raises a revision by at most one, so the applied index is not below a lost revision.
  const index = (range && mend.read('meta', appliedKey('cluster', range.id), decodeApplied)?.index) ?? 1
  mend.restore('cluster', totalsKey, totalsValue({ revision: remembered.revision || index, settings: 0, bytes: 0 }))
  mend.restore('cluster', revisionKey, numberValue(index))
}

/** The kinds of metadata, by the first byte of their keys. */
const KINDS = [
  null,
  'identity of the cluster',
  'origin of service',
  'setting',
  'feature gate',
  'member',
  'removed node',
]

export function nameMetadata(key: Uint8Array): string {
  if (kindOfKey(key) === 'record') {
    const { table, tenant, name } = decodeRecordKey(key)
    const kind = table === 'audit' ? 'audit entry' : table.slice(0, -1)
    return `${kind} ${JSON.stringify(name)} of ${tenant === '' ? 'the cluster' : `tenant ${JSON.stringify(tenant)}`}`
  }
  const kind = KINDS[key[0]!]
  if (!kind) return 'counter of the cluster metadata'
  return key.length === 1 ? kind : `${kind} ${JSON.stringify(Buffer.from(key).toString('utf8', 1).replace('\0', '/'))}`
}
