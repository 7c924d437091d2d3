/** Response schemas of the backup routes. */
import { object, orNull } from '../../api/schema.ts'

export const BACKUP_STATUS = object({
  lastSuccess: orNull('string', 'When the last verified backup of the whole cluster began, in ISO 8601.'),
  lastAttempt: orNull('string', 'When the last scheduled backup of the whole cluster began, in ISO 8601.'),
})
