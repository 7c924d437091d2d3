import { expect, test } from 'vitest'
import { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import type { RestoreParts } from '../../../../src/features/backup/stage.ts'
import { restoreQueues } from '../../../../src/features/inbox/backup/restore.ts'
import { groupInbox, type InboxKey, type RestorePart } from '../../../../src/inbox/index.ts'
import { FORMAT, SESSION } from './sample.ts'

test('a member that connected after an interrupted restore still admits the backlog of its group', async () => {
  const { tenant, clientId } = SESSION
  const marked: string[] = []
  // Such a member has added its routes itself, so the store never asks for them.
  const restore = async ({ inbox }: InboxKey, { isFirst }: RestorePart) => {
    if (isFirst) marked.push(inbox)
    return 'restored'
  }
  const meta = { state: { isOpen: () => true } }
  const parts = { inbox: { restore }, meta, settings: { of: () => ({}) } } as unknown as RestoreParts
  const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  await restoreQueues({
    parts,
    records: [SESSION, { type: 'subscription', tenant, clientId, filter: '$share/workers/jobs', ...options }],
    options: {
      backup: 'b',
      replace: false,
      dryRun: false,
      continued: false,
      unfinished: false,
      startConnectors: false,
    },
    report: new RestoreReport(FORMAT),
  })
  expect(marked).toEqual([clientId, groupInbox({ tenant, group: 'workers', filter: 'jobs', ordered: false })])
})
