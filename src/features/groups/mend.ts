/** A group's definition, and its queue and route, imply each other. */
import { storedRoutes } from '../../dist/index.ts'
import { groupKeyOf } from '../../groups/contract.ts'
import { GROUP_KIND } from '../../groups/records.ts'
import { restoreDeclaration, storedDeclaration } from '../../inbox/index.ts'
import { keyOf } from '../../kv/catalog/kind.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import { restoreSetting, settingsOf } from '../../kv/mend/metadata.ts'
import { settingBounds } from '../../kv/meta/schema.ts'

const { section, tombstones, encode, decode } = GROUP_KIND

export function restoreDefinitions(mend: Mend): void {
  if (mend.lost('cluster', settingBounds(section, '')).length === 0) return
  const deleted = settingsOf(mend, tombstones)
    .flatMap(({ value }) => decode(value) ?? [])
    .map(keyOf)
  for (const { tenant, filter, receiver, incarnation } of storedRoutes(mend)) {
    if (receiver.kind !== 'group' || receiver.member.kind !== 'inbox' || receiver.ordered) continue
    const group = { tenant, name: receiver.group, filter }
    const settings = storedDeclaration(mend.reader('inbox'), groupKeyOf(group))
    if (settings === null || deleted.includes(keyOf(group))) continue
    const origin = { id: incarnation.toString(36), createdMs: Math.floor(mend.nowMs), wasConfigured: false }
    const value = encode({ state: 'collecting', declaredBy: [], ...origin, ...group, ...settings })
    restoreSetting(mend, { section, name: keyOf(group), value })
  }
}

export function restoreQueues(mend: Mend): void {
  if (!mend.affects('inbox') && !mend.affects('dist')) return
  for (const { value } of settingsOf(mend, section)) {
    const record = decode(value)
    if (record?.state === 'collecting') restoreDeclaration(mend, groupKeyOf(record), record, record.version)
  }
}
