import { existsSync } from 'node:fs'
import { silentLogger } from '../../base/logging.ts'
import { escapeJson, escapeLines } from '../../base/text/escape.ts'
import type { Command, Finish, FlagsOf } from '../../command/commander.ts'
import { examples } from '../../command/common-options.ts'
import { EXIT } from '../../command/exit.ts'
import { loadFlags } from '../../command/load-config.ts'
import { printFailure } from '../../command/report-error.ts'
import { topCommand } from '../../command/top-commands.ts'
import { type DataDirectory, FORMAT, openExistingDataDirectory } from '../../data-dir/data-dir.ts'
import type { Engine } from '../../kv/engine/engine.ts'
import type { VerifiedRange } from '../../kv/store/offline/replay.ts'
import type { StoreReport } from '../../kv/store/offline/verify.ts'
import { version } from '../../process/version.ts'

/** Maximum number of damaged records that are listed. Further ones are only counted. */
const DAMAGE_MAX = 1_000
/** Interval in ms between the progress lines of `flockmq check`, and the delay before the first one. */
const PROGRESS_MS = 2_000
/** Number of records checked between two reads of the clock. The clock decides whether to print a progress line. */
const PROGRESS_STEPS = 10_000

const REMEDY = [
  'To repair unreadable records, start the node: it copies them from other replicas, or else rebuilds or drops them.',
  'If it does not start, or the damage remains, run `flockmq salvage DIRECTORY FILE` and restore FILE into a new directory.',
]

interface Damage {
  /** The column family of the damaged record. */
  family: string
  /** The id of the damaged range, or empty if the damage is not specific to one range. */
  range: string
  /** The damaged record's key in hexadecimal, or null if the damage concerns the whole range. */
  key: string | null
  reason: string
}

interface Findings {
  ranges: readonly VerifiedRange[]
  records: number
  /** Record counts by tenant, then by kind of record. */
  tenants: Map<string, Map<string, number>>
  /** The damaged records that the offline check found, up to {@link DAMAGE_MAX} of them. */
  damage: Damage[]
  damaged: number
}

export function addCheck(program: Command, finish: Finish) {
  const command = topCommand(program, 'check', 'Offline repair', 10)
    .description('Verify the data directory of a stopped node, and report damaged records.')
    .argument('<directory>', 'data directory')
    .option('--json', 'print JSON')
    .option('--prepare-downgrade', 'prepare the directory for the previous release; nothing needs to change for 0.8.0')
    .addHelpText('after', examples('flockmq check /var/lib/flockmq', 'flockmq check data --json'))
  command.action(async (folder, flags) => finish(await check(folder, flags)))
  return command
}

/** Verifies every record in the data directory of a stopped node, and changes nothing. Fails if a node is running there. */
async function check(path: string, flags: FlagsOf<typeof addCheck>): Promise<number> {
  const dataDir = openExistingDataDirectory(path)
  try {
    const found = await readAll(dataDir)
    process.stdout.write(flags.json ? escapeJson(formatJson(dataDir, found)) : escapeLines(formatText(dataDir, found)))
    return found.damaged === 0 ? EXIT.ok : EXIT.failed
  } finally {
    dataDir.lock.release()
  }
}

async function readAll(dataDir: DataDirectory): Promise<Findings> {
  const { storePath } = await import('../../data-dir/engine.ts')
  const found: Findings = { ranges: [], records: 0, tenants: new Map(), damage: [], damaged: 0 }
  // There is nothing to check if the store directory is missing, as on a node with `store.engine: memory`.
  if (!existsSync(storePath(dataDir.path))) return found
  const { inspectStore } = await import('../../data-dir/inspect-store.ts')
  const open = (path: string): Promise<Engine> => openOfflineEngine({ ...dataDir, path })
  await inspectStore(dataDir.path, open, (engine) => readStore(engine, found))
  return found
}

async function readStore(engine: Engine, found: Findings): Promise<void> {
  const { verifyNode } = await import('../../node/verify.ts')
  let reportedMs = performance.now()
  const reportProgress = (family: string, range: string) => {
    const nowMs = performance.now()
    if (nowMs - reportedMs < PROGRESS_MS) return
    reportedMs = nowMs
    process.stderr.write(`${found.records} records read, now at ${range === '' ? family : range}\n`)
  }
  const report: StoreReport = {
    family: (family, range) => ({
      damage: (key, reason) => {
        found.damaged++
        if (found.damage.length >= DAMAGE_MAX) return
        found.damage.push({ family, range, key: key === null ? null : Buffer.from(key).toString('hex'), reason })
      },
      count: (tenant, what, by = 1) => {
        const counts = found.tenants.getOrInsert(tenant, new Map<string, number>())
        counts.set(what, (counts.get(what) ?? 0) + by)
      },
      step: () => {
        if (++found.records % PROGRESS_STEPS === 0) reportProgress(family, range)
      },
    }),
  }
  found.ranges = verifyNode(engine, report)
}

function formatJson({ path, hostId }: DataDirectory, { ranges, tenants, ...rest }: Findings): string {
  const shown = {
    path,
    hostId,
    format: FORMAT,
    ok: rest.damaged === 0,
    ranges: ranges.map(({ descriptor: { service, id, epoch, start, end }, applied }) => ({
      service,
      id,
      epoch,
      start: hexOf(start),
      end: hexOf(end),
      index: applied.index,
      hash: applied.hash,
    })),
    tenants: Object.fromEntries([...tenants].map(([tenant, counts]) => [tenant, Object.fromEntries(counts)])),
    ...rest,
  }
  return `${JSON.stringify(shown, null, 2)}\n`
}

function formatText({ path, hostId }: DataDirectory, found: Findings): string {
  const lines = [`${path}: format ${FORMAT}, host ${hostId}, ${found.records} records`]
  for (const { descriptor, applied } of found.ranges) {
    const { id, epoch, start, end } = descriptor
    const keys = start === undefined && end === undefined ? 'all keys' : `${readable(start)} to ${readable(end)}`
    lines.push(`  range ${id}: ${keys}, version ${epoch.version}, ${applied.index} entries applied`)
  }
  for (const [tenant, counts] of found.tenants) {
    const shown = [...counts].filter(([, count]) => count > 0).map(([what, count]) => `${what} ${count}`)
    lines.push(`  tenant ${tenant}: ${shown.join(', ')}`)
  }
  for (const { family, range, key, reason } of found.damage) {
    const place = [family, range, key === null ? '' : readable(Buffer.from(key, 'hex'))].filter((part) => part !== '')
    lines.push(`  DAMAGED ${place.join(' ')}: ${reason}`)
  }
  const { damaged, damage } = found
  if (damaged > damage.length) lines.push(`  and ${damaged - damage.length} more`)
  if (damaged > 0) lines.push(...REMEDY)
  lines.push(damaged === 0 ? 'no damage' : `${damaged} damaged`)
  return `${lines.join('\n')}\n`
}

function hexOf(bytes: Uint8Array | undefined): string | null {
  return bytes === undefined ? null : Buffer.from(bytes).toString('hex')
}

/** Formats a key as text, with unprintable bytes escaped in hexadecimal. */
function readable(bytes: Uint8Array | undefined): string {
  if (bytes === undefined) return '-'
  let text = ''
  for (const byte of bytes) {
    text +=
      byte > 0x20 && byte < 0x7f && byte !== 0x5c
        ? String.fromCharCode(byte)
        : `\\x${byte.toString(16).padStart(2, '0')}`
  }
  return text
}

/** Opens the database of a stopped node with the engine that wrote it. Engine errors go to standard error. */
export async function openOfflineEngine(dataDir: DataDirectory): Promise<Engine> {
  const { openEngine } = await import('../../data-dir/engine.ts')
  const { config } = loadFlags({ data: dataDir.path, set: ['store.engine=auto', 'store.acceptLoss=false'] }, ['store.'])
  const log = { ...silentLogger, error: (_fields: object, message: string) => printFailure(message) }
  const context = { log, hostId: dataDir.hostId, dataPath: dataDir.path, version: version() }
  // In another shape than the node's, RocksDB would start to rewrite all queues.
  const { processBytesMax } = config.mqtt.limits
  return await openEngine({ ...config.store, processBytesMax }, context)
}
