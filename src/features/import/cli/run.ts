import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { dirname, join } from 'node:path'
import { Document, visit } from 'yaml'
import { encodeRole, encodeUser } from '../../../auth/builtin/records.ts'
import { BrokerError } from '../../../base/errors.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { shellQuote } from '../../../base/text/shell-quote.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { inspectFlags, launchOf } from '../../../command/load-config.ts'
import { show } from '../../../command/output.ts'
import { realPathOf } from '../../../config/data-path.ts'
import { DEFAULT_TENANT } from '../../../domain/ids.ts'
import { version } from '../../../process/version.ts'
import { type BackupRecord, writeBackup, writeBackupFile } from '../../backup/format/index.ts'
import { checkHosts, checkStart } from '../../config/check-start.ts'
import { convertBifromq } from '../bifromq.ts'
import { Conversion, type SourceFiles } from '../conversion.ts'
import { convertMosquitto } from '../mosquitto/index.ts'
import { IMPORT_FORMAT, mosquittoDbRecords } from '../mosquitto-db.ts'
import type { declareImport } from './declaration.ts'
import { formatNotes, formatReport, type ImportReport } from './report.ts'
import { sourceFiles } from './source-files.ts'

export type Origin = 'mosquitto' | 'bifromq'

type ImportFlags = FlagsOf<typeof declareImport, Origin>

const CONFIG_FILE = 'flockmq.yml'
const BACKUP_FILE = 'data.backup'
const NOTES_FILE = 'import-notes.txt'

/**
 * Runs `flockmq import`, which converts another broker's files. Returns exit code 1 if the resulting configuration
 * needs a manual fix.
 */
export async function runImport(origin: Origin, file: string, flags: ImportFlags): Promise<number> {
  const { out } = flags
  if (out === '') throw new CommandError(EXIT.usage, '--out needs the path of a directory')
  if (existsSync(out) && !statSync(out).isDirectory())
    throw new CommandError(EXIT.usage, `--out: "${out}" is not a directory`)
  // Choose the base directories for relative paths in the imported configuration. mosquitto uses its working directory,
  // and BifroMQ uses the directory of its configuration file.
  const disk = sourceFiles(flags.root, origin === 'mosquitto' ? ['.', dirname(file)] : [dirname(file)])
  const inputs = new Set<string>()
  const source: SourceFiles = {
    ...disk,
    read(path) {
      const text = disk.read(path)
      inputs.add(realPathOf(path))
      return text
    },
  }
  const conversion = convert(origin, file, new Conversion(source, out))
  const files = new Map([[CONFIG_FILE, formatConfig(origin, conversion)], ...conversion.files])
  for (const name of [...files.keys(), BACKUP_FILE, NOTES_FILE]) assertReplaceable(join(out, name), inputs, flags)
  const backup = await writeOutput(conversion, files, out)
  const config = join(out, CONFIG_FILE)
  const inspected = inspectFlags({ config })
  const problems = await checkStart(inspected, launchOf({ config }))
  if (inspected.problems.length === 0) problems.push(...(await checkHosts(inspected.config)))
  const next = nextCommands(out, backup !== null)
  const written = [...files.keys(), ...(backup ? [BACKUP_FILE] : [])].map((name) => join(out, name))
  show(flags, { files: written, backup, notes: conversion.notes, problems, next }, formatReport)
  return problems.length === 0 ? EXIT.ok : EXIT.failed
}

/**
 * Returns the commands that the user runs after an import, to start the node and restore the imported data.
 *
 * The restore runs on a node without the `mqtt` role, which has no listeners and no bridges. A client that connected
 * earlier would get a new session in place of its old one, and messages would miss the sessions that do not exist yet.
 */
function nextCommands(out: string, hasBackup: boolean): string[] {
  const config = `-c ${shellQuote(join(out, CONFIG_FILE))}`
  const start = `flockmq start --daemon ${config}`
  const restore = `flockmq restore ${shellQuote(join(out, BACKUP_FILE))} ${config}`
  if (!hasBackup) return [start]
  return [`${start} --set node.roles=dist,inbox,retain,api`, restore, `flockmq stop ${config}`, start]
}

function convert(origin: Origin, file: string, conversion: Conversion): Conversion {
  let text: string
  try {
    text = conversion.source.read(file)
  } catch (error) {
    throw new CommandError(EXIT.usage, `Cannot read "${file}": ${describeFileError(error)}`)
  }
  try {
    if (origin === 'mosquitto') convertMosquitto(file, text, hostname(), conversion)
    else convertBifromq(file, text, conversion)
    return conversion
  } catch (error) {
    if (!(error instanceof BrokerError)) throw error
    throw new CommandError(EXIT.usage, error.message, { cause: error })
  }
}

function assertReplaceable(path: string, inputs: ReadonlySet<string>, { force }: ImportFlags): void {
  if (!existsSync(path)) return
  if (inputs.has(realPathOf(path))) {
    throw new CommandError(EXIT.usage, `"${path}" is one of the files to convert; choose another directory for --out`)
  }
  if (!force) throw new CommandError(EXIT.usage, `"${path}" already exists; use --force to overwrite it`)
}

/** Returns the text of `flockmq.yml`. */
export function formatConfig(origin: Origin, { config }: Conversion): string {
  const document = new Document(config, { aliasDuplicateObjects: false })
  visit(document, {
    Scalar(_key, node) {
      // Escape `${` in imported values. The other broker treats it as plain text, but FlockMQ would expand it as a
      // reference to a variable or file.
      if (typeof node.value === 'string') node.value = node.value.replaceAll('${', () => '$${')
    },
  })
  document.commentBefore = ` Written by \`flockmq import ${origin}\`. ${NOTES_FILE} lists the differences from the original.`
  return document.toString({ lineWidth: 0 })
}

/**
 * Writes the files of an import. The backup file, converted from the other broker's database, is written first. If that
 * database is damaged, the import then fails before it overwrites any earlier output.
 */
async function writeOutput(
  conversion: Conversion,
  files: Map<string, string>,
  out: string,
): Promise<ImportReport['backup']> {
  try {
    mkdirSync(out, { recursive: true, mode: 0o700 })
    const backup = await writeData(conversion, join(out, BACKUP_FILE))
    files.set(NOTES_FILE, formatNotes(conversion.notes).join('\n'))
    for (const [name, content] of files) {
      // Remove any existing file first, because `writeFileSync` sets the permissions only when it creates a file.
      rmSync(join(out, name), { force: true })
      writeFileSync(join(out, name), content, { mode: 0o600, flag: 'wx' })
    }
    return backup
  } catch (error) {
    const { syscall, path = out } = error as NodeJS.ErrnoException
    if (syscall === undefined) throw error
    const verb = path === conversion.database ? 'read' : 'write'
    throw new CommandError(EXIT.failed, `Cannot ${verb} "${path}": ${describeFileError(error)}`, { cause: error })
  }
}

async function writeData(conversion: Conversion, path: string): Promise<ImportReport['backup']> {
  const { users, roles, database, bridges } = conversion
  if (database === null && roles.length === 0) {
    rmSync(path, { force: true })
    return null
  }
  const nowMs = Date.now()
  const counts = IMPORT_FORMAT.noRecords()
  async function* records(): AsyncIterable<BackupRecord> {
    for (const role of roles) yield { type: 'row', ...encodeRole(role) }
    for (const user of users) yield { type: 'row', ...encodeUser(user) }
    if (database === null) return
    const warn = (text: string) => conversion.note('unconverted', { where: database, name: 'data' }, text)
    for await (const record of mosquittoDbRecords(database, { tenant: DEFAULT_TENANT, nowMs, bridges, warn })) {
      counts[record.type]++
      yield record
    }
  }
  const source = `flockmq ${version()} import mosquitto`
  await writeBackupFile(
    path,
    writeBackup(IMPORT_FORMAT, { id: randomUUID(), createdAtMs: nowMs, source, tenant: DEFAULT_TENANT }, records()),
  )
  const { session, subscription, queued, retained } = counts
  return { user: users.length, role: roles.length, session, subscription, queued, retained }
}
