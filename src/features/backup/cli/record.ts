/** Reports backups to their cluster, which exports the times as metrics. */

import type { Problem } from '../../../api/problems.ts'
import { errorMessage } from '../../../base/errors.ts'
import { apiRequestTo } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { printFailure } from '../../../command/report-error.ts'
import type { Target } from '../../../command/target.ts'
import type { BackupHeader } from '../format/index.ts'

const ATTEMPT_MS_MAX = 5_000

/** Never throws: if the cluster has a problem, the backup that follows reports it. */
export async function recordAttempt(target: Target): Promise<void> {
  await apiRequestTo(target, 'POST /backup/attempt', { to: 'record the attempt', msMax: ATTEMPT_MS_MAX }).catch(
    () => {},
  )
}

export async function recordSuccess(target: Target, { cluster, tenant, createdAtMs }: BackupHeader): Promise<void> {
  if (tenant !== null) throw new CommandError(EXIT.failed, 'Cannot record the backup: it has only one tenant')
  if (cluster === undefined) throw new CommandError(EXIT.failed, 'Cannot record the backup: it names no cluster')
  const body = { cluster, ageMs: Math.max(0, Date.now() - createdAtMs) }
  await apiRequestTo(target, 'POST /backup/success', { to: 'record the backup', body })
}

/** Like {@link recordSuccess}, but a failure is only a warning, because the backup itself is good. */
export async function tryRecordSuccess(target: Target, header: BackupHeader): Promise<void> {
  await recordSuccess(target, header).catch((error: Error) => {
    const isOlderRelease = (error.cause as Partial<Problem> | undefined)?.status === 404
    if (!isOlderRelease)
      printFailure(`The backup is written, but the cluster's metrics miss it: ${errorMessage(error)}`)
  })
}
