import { BrokerError, ERRORS } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { retry } from '../../base/scheduling/backoff.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { BackupExport } from './export.ts'
import { assembleBackup, type BackupPage } from './pages.ts'
import type { BackupFormat, BackupScope } from './stage.ts'

export interface BackupDownloadParts {
  format: BackupFormat
  pages: Pick<BackupExport, 'page'>
  /** The name and version of this program, which are written to the backup's header. */
  source: string
  clock: Clock
  log: Logger
}

/**
 * How long the read of a backup page is retried. This is longer than a leader election, and shorter than the idle
 * timeout of a download.
 */
const RETRY_MS_MAX = 40_000
const RETRY_DELAY_MS = 500

/**
 * Yields the bytes of a whole backup. Failed page reads are retried, except for the first page, so that the caller gets
 * a prompt error if the backup cannot start.
 */
export function downloadBackup(parts: BackupDownloadParts, scope: BackupScope, by: string): AsyncGenerator<Buffer> {
  const { format, pages, source, clock, log } = parts
  const { tenant } = scope
  const readPage = (cursor: string | null): Promise<BackupPage> => {
    const untilMs = clock.monotonic() + RETRY_MS_MAX
    return retry(
      clock,
      () => pages.page(scope, cursor),
      (error) => (cursor !== null && isRetryable(error) && clock.monotonic() < untilMs ? RETRY_DELAY_MS : null),
    )
  }
  return assembleBackup({
    format,
    header: { createdAtMs: civilNow(clock), source, tenant },
    readPage,
    onEnd: ({ bytes, checksum }) => log.info({ tenant, by, bytes, checksum }, 'Sent a backup to an API client'),
  })
}

function isRetryable(error: unknown): boolean {
  return error instanceof BrokerError && ERRORS[error.code].retry !== 'never'
}
