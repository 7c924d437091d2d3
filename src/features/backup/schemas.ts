import { choice, field, list, object, orNull, TEXT } from '../../api/schema.ts'

export const BACKUP_STATUS = object({
  lastSuccess: orNull('string', 'When the last verified backup of the whole cluster began, in ISO 8601.'),
  lastAttempt: orNull('string', 'When the last scheduled backup of the whole cluster began, in ISO 8601.'),
})

export const RESTORE_STATE = object({
  isEnabled: field('boolean', 'Always true.'),
  unreachable: list(TEXT, 'The nodes that have not confirmed the change. They apply it when they catch up.'),
  refusals: list(TEXT, 'What this node refuses now because of restores.'),
})

export const CONFIGURED_ROW = object({
  table: choice(['users', 'roles'], { type: 'string' }),
  tenant: field('string'),
  name: field('string'),
  isOnlyUser: field('boolean'),
})

export const BACKUP_TENANT = object({
  tenant: field('string'),
  /** A civil time at which it owned the name. */
  atMs: field('number', 'When the backup began, or the deletion that it shows, in milliseconds since 1970.'),
  accounts: list(TEXT, "The accounts in the tenant's usage records."),
  deletedAccounts: list(TEXT, 'The accounts in the usage records of deleted tenants of that name.'),
})

/**
 * - `same`: no deletion lies between the backup and the cluster, or this backup has undone it.
 * - `deleted`: the backup's tenant was deleted, and the name has nothing.
 * - `other`: a deletion lies between them, and the name is in use.
 */
const OWNERS = ['same', 'deleted', 'other'] as const

export const TENANT_OWNER = object({
  tenant: field('string'),
  owner: choice(OWNERS, {
    type: 'string',
    description:
      '`deleted` if the tenant was deleted and its name is unused. `other` if the name was deleted and is in use again: do not send its records.',
  }),
  isActive: field('boolean', 'False if the name is suspended or being deleted.'),
})
