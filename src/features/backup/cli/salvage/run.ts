import { randomUUID } from 'node:crypto'
import { createReadStream, mkdtempDisposableSync, rmSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { describeFileError } from '../../../../base/io/text-file.ts'
import { escapeLines } from '../../../../base/text/escape.ts'
import type { FlagsOf } from '../../../../command/commander.ts'
import { CommandError, EXIT } from '../../../../command/exit.ts'
import { show } from '../../../../command/output.ts'
import { Progress } from '../../../../command/progress.ts'
import { formatBytes } from '../../../../command/table.ts'
import { storesAside } from '../../../../data-dir/set-aside.ts'
import { Scratch } from '../../../../kv/engine/salvage/scratch.ts'
import { version } from '../../../../process/version.ts'
import {
  type BackupSummary,
  BLOCK_BYTES,
  type RecordFormat,
  verifyBackup,
  writeBackup,
  writeBackupFile,
} from '../../format/index.ts'
import { Findings } from '../../salvage/findings.ts'
import { openScratchEngine, type Salvaged, salvageStore } from '../../salvage/salvage.ts'
import type { declareSalvage } from '../declaration.ts'
import { formatSummary, SALVAGE_SOURCE, SECRETS_NOTICE } from '../summary.ts'
import { checkOutputs, findStore } from './paths.ts'
import { Report } from './report.ts'

const STOP_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

type SalvageFlags = FlagsOf<typeof declareSalvage>

/** Shows the progress, and throws if the command was interrupted. */
type Step = (verb: string, bytes: number) => void

export async function salvage(directory: string, file: string, flags: SalvageFlags): Promise<number> {
  try {
    return await run(directory, file, flags)
  } catch (error) {
    const { syscall, path = file } = error as NodeJS.ErrnoException
    if (syscall === undefined) throw error
    throw new CommandError(EXIT.failed, `Cannot salvage "${directory}": "${path}": ${describeFileError(error)}`)
  }
}

async function run(directory: string, file: string, flags: SalvageFlags): Promise<number> {
  const store = findStore(directory)
  const [reportPath, scratchParent] = [`${file}.report.txt`, flags.scratch ?? dirname(file)]
  checkOutputs([directory, store], [file, reportPath], scratchParent)
  const format = (await import('../../all-stages.ts')).backupFormat()
  const progress = new Progress(flags.quiet)
  const stopped = new AbortController()
  const stop = (): void => stopped.abort(new CommandError(EXIT.failed, 'Interrupted: no backup was written'))
  const step: Step = (verb, bytes) => {
    stopped.signal.throwIfAborted()
    progress.update(() => `${verb} ${formatBytes(bytes)}`)
  }
  for (const signal of STOP_SIGNALS) process.once(signal, stop)
  const report = new Report(reportPath)
  try {
    const findings = new Findings((finding) => report.add(finding))
    for (const each of storesAside(directory)) {
      findings.add('uncertain', `the store that was set aside in "${each}" may have more: salvage it separately`)
    }
    const write = async (scratch: Scratch) => save(await salvageStore(store, scratch, findings), file, format, step)
    const result = await withScratch(scratchParent, step, write).finally(() => progress.end())
    // A supervisor may have started the node meanwhile.
    findStore(directory)
    const { isComplete: complete } = findings
    const summary = `${verdictOf(complete, result)}\n${formatSummary(format, result)}`
    report.finish(escapeLines(summary))
    const json = {
      complete,
      ...result,
      report: resolve(reportPath),
      findingCounts: report.counts,
      findings: report.kept,
    }
    show(flags, json, () => `${summary}${report.excerpt()}The report is in ${reportPath}.\n${SECRETS_NOTICE}\n`)
    return complete ? EXIT.ok : EXIT.notReady
  } catch (error) {
    for (const path of [file, reportPath]) rmSync(path, { force: true })
    throw error
  } finally {
    report.close()
    for (const signal of STOP_SIGNALS) process.off(signal, stop)
  }
}

type Result = BackupSummary & { lastWrite: string | null }

function verdictOf(isComplete: boolean, { lastWrite, counts }: Result): string {
  const time = lastWrite === null ? '' : ` The last write that was found is from ${lastWrite}.`
  if (isComplete) return `The backup has all the data of the directory.${time}`
  if (Object.values(counts).every((count) => count === 0)) return 'The backup is EMPTY: no record could be salvaged.'
  return `The backup has what could be read, and may be INCOMPLETE.${time}`
}

/** Calls `use` with an empty database in a temporary directory below `parent`. */
async function withScratch(parent: string, step: Step, use: (scratch: Scratch) => Promise<Result>): Promise<Result> {
  using directory = mkdtempDisposableSync(join(parent, 'flockmq-salvage-'))
  const engine = await openScratchEngine(directory.path)
  return await use(new Scratch(engine, (bytes) => step('Copied', bytes))).finally(() => engine.close())
}

/** Writes the backup, and reads it back, because the output may be on the failing disk. */
async function save({ lastWrite, records }: Salvaged, file: string, format: RecordFormat, step: Step): Promise<Result> {
  const header = { id: randomUUID(), createdAtMs: Date.now(), source: `${SALVAGE_SOURCE} ${version()}`, tenant: null }
  await writeBackupFile(file, withSteps(writeBackup(format, header, records(header)), step))
  const source = createReadStream(file, { highWaterMark: BLOCK_BYTES })
  return { lastWrite, ...(await verifyBackup(format, source, ({ bytes }) => step('Verified', bytes))) }
}

async function* withSteps(chunks: AsyncIterable<Buffer>, step: Step): AsyncGenerator<Buffer> {
  let bytes = 0
  for await (const chunk of chunks) {
    step('Written', (bytes += chunk.length))
    yield chunk
  }
}
