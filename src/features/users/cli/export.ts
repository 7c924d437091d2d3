import { pipeline } from 'node:stream/promises'
import { makeStdoutPrivate } from '../../../base/io/private-files.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { openApiStream } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { printFailure } from '../../../command/report-error.ts'
import { targetOf } from '../../../command/target.ts'
import { writeBackupFile } from '../../backup/format/index.ts'
import { OMITTED } from '../files/formats.ts'
import type { Flags } from './declaration.ts'

const EXPORT_MS_MAX = 30 * 60_000
const LINE_FEED = 0x0a

/**
 * Downloads a tenant's users to `file`. The file is readable only by its owner (mode 0600), and appears only once it is
 * complete.
 */
export async function exportUsers(file: string, flags: Flags<'export'>): Promise<number> {
  const { format = /\.(jsonl?|ndjson)$/i.test(file) ? 'jsonl' : 'csv' } = flags
  const response = await openApiStream(
    targetOf(flags),
    'GET /tenants/{tenant}/user-export',
    { to: 'export users', params: { tenant: flags.tenant }, query: { format } },
    AbortSignal.timeout(EXPORT_MS_MAX),
  )
  const counts = { exported: format === 'csv' ? -1 : 0, omitted: 0 }
  async function* counted(): AsyncGenerator<Buffer> {
    let atLineStart = true
    for await (const chunk of response as AsyncIterable<Buffer>) {
      for (let index = 0; index < chunk.length; index++) {
        const byte = chunk[index]!
        if (atLineStart) counts[format === 'mosquitto' && byte === OMITTED.charCodeAt(0) ? 'omitted' : 'exported']++
        atLineStart = byte === LINE_FEED
      }
      yield chunk
    }
  }
  if (file === '-') makeStdoutPrivate()
  try {
    await (file === '-' ? pipeline(counted(), process.stdout, { end: false }) : writeBackupFile(file, counted()))
  } catch (error) {
    const isOfFile = (error as NodeJS.ErrnoException).path !== undefined
    const reason = isOfFile ? describeFileError(error) : (error as Error).message
    throw new CommandError(EXIT.failed, `Cannot export users to "${file}": ${reason}`, { cause: error })
  } finally {
    response.destroy()
  }
  if (counts.omitted > 0) {
    printFailure(
      `${counts.omitted} users do not fit a mosquitto password file and were omitted: comments in the file name them and say why`,
    )
  }
  return file === '-' ? EXIT.ok : show(flags, counts, ({ exported }) => `${exported} users exported\n`)
}
