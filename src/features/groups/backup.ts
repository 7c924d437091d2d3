import { isDeepStrictEqual } from 'node:util'
import { BrokerError, nullIfNotFound } from '../../base/errors.ts'
import type { GroupCatalog } from '../../groups/catalog.ts'
import { gatesOfSettings } from '../../groups/changes.ts'
import { type DeclaredGroup, groupKeyOf } from '../../groups/contract.ts'
import { GROUP_KIND, optionsOf } from '../../groups/records.ts'
import { groupInbox } from '../../inbox/index.ts'
import { backupMessage, named, ownTenant, type RecordType } from '../backup/format/index.ts'
import { isWritten, type Outcome } from '../backup/restore/report.ts'
import { type BackupStage, ofType, type RestoreStep } from '../backup/stage.ts'
import { readInOrder, type SectionRecord, settingsIn } from '../backup/stages/section.ts'
import { admission } from '../connectors/backup.ts'

export type DeclaredGroupRecord = SectionRecord<'declaredGroup'>

declare module '../backup/format/records.ts' {
  interface BackupRecords {
    declaredGroup: DeclaredGroupRecord
  }
}

const { section, encode, decode } = GROUP_KIND

const DECLARED_GROUP: RecordType<DeclaredGroupRecord> = {
  name: 'declaredGroup',
  field: 14,
  schema: backupMessage('Definition'),
  label: 'declared groups',
  describe: ({ name, tenant }) => named('declared group', name, tenant),
  problemOf({ tenant, name, value }) {
    const group = decode(value)
    return group?.tenant === tenant && group.name === name ? null : 'an invalid definition'
  },
  tenantOf: ownTenant,
  precheck: 'always',
  batchMax: 10,
}

/** The definitions come before the queues of all groups, which hold the messages. */
export const GROUP_BACKUP: BackupStage<{ groups: GroupCatalog }> = {
  name: section,
  order: 55,
  types: [DECLARED_GROUP],
  export: {
    code: 12,
    read: (step) =>
      readInOrder(step, settingsIn(step, section), (setting) => {
        const group = decode(setting.value)
        if (group === null)
          throw new BrokerError(
            'CONFLICT',
            `Cannot back up group "${setting.name}": this node cannot read its definition`,
          )
        const value = encode({ ...group, state: 'collecting', declaredBy: [], wasConfigured: false })
        step.add({ type: 'declaredGroup', tenant: group.tenant, name: group.name, value })
      }),
  },
  requiredGates(records) {
    const groups = ofType(records, 'declaredGroup').flatMap(({ value }) => decode(value) ?? [])
    return groups.flatMap(gatesOfSettings).map(({ gate }) => gate)
  },
  async restore(step, { groups }) {
    for (const record of ofType(step.records, 'declaredGroup')) await restoreGroup(step, groups, record)
    if (step.options.replace && !step.options.dryRun) await admitBacklogs(step, groups)
  },
}

async function restoreGroup(
  { parts, options, report }: RestoreStep,
  groups: GroupCatalog,
  record: DeclaredGroupRecord,
): Promise<void> {
  const { tenant, name } = record
  const group = groups.upgraded(decode(record.value)!)
  const stored = await groups.get(tenant, name).catch(nullIfNotFound)
  if (stored !== null && stored.filter !== group.filter) return report.add(record, 'skipped', 'its filter differs')
  const outcome = outcomeOf(group, stored, options.replace)
  if (isWritten(outcome, options)) await groups.restore(tenant, name, optionsOf(group))
  report.add(record, outcome)
  // The group from which the backup was taken still has these messages, or has delivered them.
  if (options.dryRun || (stored?.id === group.id && !options.replace)) return
  await groups.whenCollecting(tenant, name)
  await parts.inbox.restore({ tenant, inbox: groupInbox(groupKeyOf(group)) }, admission(options))
}

/** Lets declared groups take the messages of a backup that lacks their definitions, such as a salvaged one. */
async function admitBacklogs({ parts, records, options }: RestoreStep, groups: GroupCatalog): Promise<void> {
  for (const { tenant, filter } of ofType(records, 'group')) {
    const group = groups.list(tenant).find((each) => filter === `$share/${each.name}/${each.filter}`)
    if (group !== undefined)
      await parts.inbox.restore({ tenant, inbox: groupInbox(groupKeyOf(group)) }, admission(options))
  }
}

function outcomeOf(group: DeclaredGroup, stored: DeclaredGroup | null, replace: boolean): Outcome {
  if (stored === null) return 'restored'
  if (isDeepStrictEqual(optionsOf(group), optionsOf(stored))) return 'present'
  return replace && stored.declaredBy.length === 0 ? 'replaced' : 'skipped'
}
