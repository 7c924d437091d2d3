import { describeFileError } from '../../../base/io/text-file.ts'
import { formatUnixMs } from '../../../base/time/clock.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { formatBytes, formatTable } from '../../../command/table.ts'
import type { declareBackup } from './declaration.ts'
import { listBackups, type StoredBackup } from './directory.ts'
import { formatScope } from './summary.ts'

/** Lists the backups in a directory without a running node. */
export async function list(directory: string, flags: FlagsOf<typeof declareBackup, 'list'>): Promise<number> {
  const backups = await listBackups(directory).catch((error) => {
    throw new CommandError(EXIT.failed, `Cannot read the directory "${directory}": ${describeFileError(error)}`)
  })
  return show(flags, { backups }, () =>
    backups.length === 0
      ? 'The directory has no files named *.backup.\n'
      : formatTable([['FILE', 'CREATED', 'CLUSTER', 'SIZE', 'SCOPE'], ...backups.map(rowOf)]),
  )
}

function rowOf({ file, bytes, header, problem }: StoredBackup): string[] {
  if (header === null) return [file, '-', '-', formatBytes(bytes), problem!]
  return [file, formatUnixMs(header.createdAtMs), header.cluster ?? '-', formatBytes(bytes), formatScope(header)]
}
