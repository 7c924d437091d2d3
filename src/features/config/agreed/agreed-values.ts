/**
 * Finds the values that all files have, but that are not in force. That happens when the node whose file supplied the value
 * in force has left, because a departure is no edit.
 */

import { BrokerError } from '../../../base/errors.ts'
import { compareAndSet, RETRY } from '../../../base/scheduling/compare-and-set.ts'
import type { MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { type Fields, type FileRecord, isWaiting } from '../../../kv/files/decide.ts'
import { allRecords, encodeFileRecord, fileRecord, hasReported, sectionOf } from '../../../kv/files/records.ts'
import type { MetaState, SettingChange } from '../../../kv/meta/index.ts'
import { META_LIMITS } from '../../../kv/meta/limits.ts'
import { filesOf, TENANTS_KIND } from '../../../runtime/settings/tenant-fields.ts'
import { FIRST_USER_KIND } from './first-user-file.ts'

/** Maximum compare-and-set attempts for one batch of records. */
const ATTEMPTS_MAX = 16

/** Returns the files that count for a record, by node. If no file has the subject, those are all files of its kind. */
export function countingFiles(state: MetaState, kind: string, record: FileRecord): Map<string, Fields> {
  const all = kind === TENANTS_KIND ? filesOf(state, record) : Object.entries(record.files)
  const files = new Map([...all].filter(([node]) => !state.gone.has(node)))
  if (files.size > 0) return files
  const nodes = [...state.members.keys()].filter((node) => hasReported(state, kind, node))
  return new Map(nodes.map((node) => [node, {}]))
}

/** Returns the fields in which all files have the same value, which is neither in force nor a waiting edit. */
export function agreedFields(state: MetaState, kind: string, record: FileRecord): string[] {
  const [first, ...others] = countingFiles(state, kind, record).values()
  const { value } = record
  if (kind === FIRST_USER_KIND || first === undefined || value === null) return []
  return Object.keys({ ...value, ...first }).filter((field) => {
    const wanted = first[field]
    if (wanted === value[field] || isWaiting(record, field, wanted)) return false
    return others.every((file) => file[field] === wanted)
  })
}

/** Returns the subjects, such as streams or tenants, that have an agreed value in the current metadata. */
export async function agreedSubjects(meta: MetaSettings): Promise<{ kind: string; key: string }[]> {
  await meta.requireFormed('The cluster does not record configuration files yet')
  if (!(await meta.catchUp()))
    throw new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is behind")
  return [...allRecords(meta.state)].filter(({ kind, record }) => agreedFields(meta.state, kind, record).length > 0)
}

/** Records each agreed value as a waiting edit of all files, which the first running node applies. Returns the number of subjects. */
export async function applyAgreedValues(meta: MetaSettings): Promise<number> {
  const subjects = await agreedSubjects(meta)
  const contended = () => new BrokerError('OVERLOADED', 'The stored values are being changed concurrently; try again')
  for (let at = 0; at < subjects.length; at += META_LIMITS.changesMax) {
    const batch = subjects.slice(at, at + META_LIMITS.changesMax)
    await compareAndSet(ATTEMPTS_MAX, contended, async (conflicts) => {
      if (conflicts > 0) await meta.catchUp()
      const changes = batch.flatMap(({ kind, key }) => asEdits(meta.state, kind, key))
      return changes.length === 0 || (await meta.write('setting', changes)) ? undefined : RETRY
    })
  }
  return subjects.length
}

function asEdits(state: MetaState, kind: string, key: string): SettingChange[] {
  const record = fileRecord(state, kind, key)
  const edits = Object.fromEntries((record ? agreedFields(state, kind, record) : []).map((field) => [field, []]))
  if (record === null || Object.keys(edits).length === 0) return []
  const waiting = { ...record.waiting }
  for (const node of countingFiles(state, kind, record).keys()) waiting[node] = { ...waiting[node], ...edits }
  const section = sectionOf(kind)
  const expected = state.setting(section, key)!.version
  return [{ section, name: key, value: encodeFileRecord({ ...record, waiting }), expected }]
}
