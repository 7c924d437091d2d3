import { createReadStream } from 'node:fs'
import { BrokerError } from '../../../base/errors.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { Progress } from '../../../command/progress.ts'
import { type NodeFlags, targetOf } from '../../../command/target.ts'
import { BLOCK_BYTES, verifyBackup } from '../format/index.ts'
import { ContentsCollector } from '../scope.ts'
import type { declareBackup } from './declaration.ts'
import { recordSuccess } from './record.ts'
import { formatContents, formatProgress, formatSummary, isSalvaged } from './summary.ts'

/** Checks a backup. Only `record` needs a running node. @param file `-` for standard input */
export async function verify(
  file: string,
  flags: FlagsOf<typeof declareBackup, 'verify'> & NodeFlags,
): Promise<number> {
  const name = file === '-' ? 'standard input' : `"${file}"`
  const source = file === '-' ? process.stdin : createReadStream(file, { highWaterMark: BLOCK_BYTES })
  const progress = new Progress(flags.quiet)
  const format = (await import('../all-stages.ts')).backupFormat()
  const collector = new ContentsCollector(format)
  const summary = await verifyBackup(format, source, (done, records) => {
    collector.add(records)
    progress.update(() => `Verified ${formatProgress(format, done)}`)
  })
    .catch((error) => {
      if (error instanceof BrokerError) throw new CommandError(EXIT.failed, `${name}: ${error.message}`)
      throw new CommandError(EXIT.failed, `Cannot read ${name}: ${describeFileError(error)}`)
    })
    .finally(() => progress.end())
  if (flags.record) await recordSuccess(targetOf(flags), summary.header)
  const contents = collector.result()
  const verdict = isSalvaged(summary.header) ? 'The file is intact.' : 'The backup is complete and intact.'
  const text = () => `${verdict}\n${formatSummary(format, summary)}\n${formatContents(summary.header, contents)}`
  return show(flags, summary, text)
}
