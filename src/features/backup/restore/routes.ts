import type { TProperties } from '@sinclair/typebox'
import { route } from '../../../api/define-route.ts'
import { choice, field, list, nullable, object, refine, TEXT } from '../../../api/schema.ts'
import { BLOCK_BYTES_MAX, type RecordFormat } from '../format/index.ts'
import { BACKUP_TENANT, CONFIGURED_ROW, RESTORE_STATE, TENANT_OWNER } from '../schemas.ts'
import type { RestoreParts } from '../stage.ts'
import { RESTORE_PHASES, RESTORE_TENANTS_MAX, type RestoreControl } from './control.ts'
import { OWNER_TENANTS_MAX, type TenantOwners } from './owners.ts'
import { OUTCOMES } from './report.ts'
import { BATCH_RECORDS_MAX, restoreBatch } from './restore.ts'

const flag = (description: string) => choice(['true', 'false'], { type: 'string', description })

/** An object that has the same schema under each of the given keys. */
const each = <Key extends string, Value extends TProperties[string]>(keys: readonly Key[], value: Value) =>
  object(Object.fromEntries(keys.map((key) => [key, value])) as Record<Key, Value>)

function reportOf({ types }: RecordFormat) {
  const counts = each(
    types.map(({ name }) => name),
    field('integer'),
  )
  return object({
    counts: refine(each(OUTCOMES, counts), { description: 'The number of records, by outcome and type.' }),
    conflicts: field('integer', 'Number of records that already exist in the cluster with different content.'),
    conflictExamples: list(TEXT, 'The first conflicts.'),
    warnings: list(TEXT, 'The first records that were skipped for another reason, and other side effects.'),
    skippedConnectors: list(TEXT, 'The connectors that were skipped, as TENANT/NAME. Do not send their queues.'),
    hasOnlyFirstUser: field(
      'boolean',
      'True if the batch is empty and the only stored user is the first user, unchanged and under a day old.',
    ),
    configuredRows: list(
      CONFIGURED_ROW,
      'If the batch is empty: the user role and the first user that the configuration created, while they are unchanged.',
    ),
  })
}

/** A restore bypasses quotas and changes settings, so a tenant's own admin cannot run one. */
export function restoreRoute(
  parts: RestoreParts,
  control: RestoreControl,
  requireCluster: (batch: { dryRun: boolean; isEmpty: boolean }) => void,
) {
  return route('POST /restore/{backup}', {
    role: 'admin',
    tag: 'backup',
    summary: `Restore up to ${BATCH_RECORDS_MAX} records of a backup, sent as a protobuf message flockmq.backup.v1.RecordBlock.`,
    params: { backup: field('string', "The id in the backup's header.") },
    query: {
      replace: flag('Overwrite a record that already exists with different content, instead of skipping it.'),
      dryRun: flag('Only predict the outcomes.'),
      startConnectors: flag('Run the connectors that were running, instead of pausing all restored ones.'),
      continued: flag(
        'The first record repeats the last session, queue or stream of the previous batch, which this batch continues.',
      ),
      unfinished: flag('The next batch continues the last session, queue or stream.'),
      tenant: field('string', 'Refuse the whole batch if it has a cluster-wide record or a record of another tenant.'),
      redirectBacklog: field(
        'string',
        "Connectors, as TENANT/NAME and separated by commas, that keep their definition in the cluster and get the backup's backlog.",
      ),
      publishOverdue: flag('Publish overdue delayed messages, instead of keeping them as dead letters.'),
      replaceFirstUser: flag('Overwrite the configured first user if it is unchanged, without counting a conflict.'),
    },
    body: 'bytes',
    bodyBytesMax: BLOCK_BYTES_MAX,
    result: reportOf(parts.format),
    handle: async ({ params, query, body, charge }) => {
      requireCluster({ dryRun: query.dryRun === 'true', isEmpty: body.length === 0 })
      await control.beforeBatch(params.backup, query.dryRun !== 'true' && body.length > 0)
      const options = {
        backup: params.backup,
        replace: query.replace === 'true',
        dryRun: query.dryRun === 'true',
        startConnectors: query.startConnectors === 'true',
        continued: query.continued === 'true',
        unfinished: query.unfinished === 'true',
        tenant: query.tenant,
        redirectBacklog: query.redirectBacklog?.split(','),
        publishOverdue: query.publishOverdue === 'true',
        replaceFirstUser: query.replaceFirstUser === 'true',
      }
      return await restoreBatch(parts, body, options, (bytes) => charge.add(bytes))
    },
  })
}

export function restoreTenantsRoute(owners: TenantOwners) {
  return route('POST /restores/{backup}/tenants', {
    role: 'admin',
    tag: 'backup',
    summary: "Check whether a backup's tenants still own their names, and prepare the deleted ones for their restore.",
    params: { backup: field('string', "The id in the backup's header.") },
    body: object(
      {
        cluster: nullable(field('string'), "The cluster id in the backup's header."),
        tenants: refine(list(BACKUP_TENANT), { maxItems: OWNER_TENANTS_MAX }),
        isNamed: field('boolean', 'Also prepare a tenant whose name has another owner.'),
        dryRun: field('boolean', 'Only check.'),
      },
      { additionalProperties: false },
    ),
    result: object({
      isSameCluster: field('boolean', 'Whether the backup was made of this cluster.'),
      tenants: list(TENANT_OWNER),
    }),
    handle: ({ params, body }) => owners.resolve({ backup: params.backup, ...body }),
  })
}

export function restorePhaseRoutes(control: RestoreControl) {
  return [
    route('PUT /restores/{backup}', {
      role: 'admin',
      tag: 'backup',
      summary: "Set the phase of a restore, which decides whether its tenants' clients and publishes are refused.",
      params: { backup: field('string', "The id in the backup's header.") },
      body: object(
        {
          phase: choice(RESTORE_PHASES, {
            type: 'string',
            description:
              '`checking` refuses new clients, and `writing` also publishes. `abandoned` ends a restore that has not been `writing`. `finished` ends any for the given tenants, and the wait of `node.awaitRestore`. Until a batch is written, a phase lapses 15 s after the last request for the backup.',
          }),
          tenants: nullable(
            refine(list(field('string')), { maxItems: RESTORE_TENANTS_MAX }),
            'The tenants, or null for all.',
          ),
        },
        { additionalProperties: false },
      ),
      result: RESTORE_STATE,
      handle: ({ params, body }) => control.advance(params.backup, body.phase, body.tenants),
    }),
    route('DELETE /restores', {
      role: 'admin',
      tag: 'backup',
      summary: 'Give up all unfinished restores and the wait of `node.awaitRestore`, so that clients are admitted.',
      result: RESTORE_STATE,
      handle: () => control.cancel(),
    }),
  ] as const
}
