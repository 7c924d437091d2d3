import { existsSync } from 'node:fs'
import { type Command, type Finish, type FlagsOf, Option } from '../../command/commander.ts'
import { collect, examples } from '../../command/common-options.ts'
import { CommandError, EXIT } from '../../command/exit.ts'
import { formatTable } from '../../command/table.ts'
import { topCommand } from '../../command/top-commands.ts'
import { isListening, readAddresses } from '../../data-dir/address-book.ts'
import { type DataDirectory, openExistingDataDirectory } from '../../data-dir/data-dir.ts'
import { retireWorkers } from '../../data-dir/worker-directories.ts'
import type { Recovery } from '../../kv/store/offline/unsafe-recovery.ts'
import { openOfflineEngine } from './check.ts'

type RecoverFlags = FlagsOf<typeof addRecover>

interface Recovered {
  path: string
  hostId: string
  /** The ranges selected for recovery from quorum loss, whether or not they were recovered. */
  ranges: readonly Recovery[]
  done: boolean
}

export function addRecover(program: Command, finish: Finish) {
  const command = topCommand(program, 'recover', 'Offline repair', 20)
    .description('LAST RESORT: make a stopped node the only voter of ranges that have permanently lost quorum.')
    .argument('<directory>', 'data directory of the stopped node')
    .addOption(new Option('--range <id>', 'range to recover; may be repeated').argParser(collect))
    .option('--all', 'recover every range that has a replica in the data directory')
    .option('--yes', 'apply the recovery; without this flag, only show the plan')
    .option('--force', 'also recover ranges whose other voters appear to be running')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq recover /var/lib/flockmq --all',
        'flockmq recover /var/lib/flockmq --range inbox-1 --range dist-1 --yes',
      ),
    )
  command.action(async (folder, flags) => finish(await recover(folder, flags)))
  return command
}

/**
 * Runs `flockmq recover`, for ranges that have permanently lost their quorum. It makes the replica in this data
 * directory the only voter of each such range. Fails if a node is using the directory. Without `--yes`, it only prints
 * the plan.
 */
async function recover(path: string, flags: RecoverFlags): Promise<number> {
  const wanted = flags.range ?? []
  if (wanted.length === 0 && flags.all !== true) {
    throw new CommandError(EXIT.usage, 'No ranges selected: use --range ID or --all')
  }
  const dataDir = openExistingDataDirectory(path)
  try {
    const { ranges, done } = await recoverDataDir(dataDir, flags.all === true ? null : wanted, flags)
    const recovered: Recovered = { path: dataDir.path, hostId: dataDir.hostId, ranges, done }
    process.stdout.write(flags.json ? `${JSON.stringify(recovered, null, 2)}\n` : formatRecovered(recovered))
    return ranges.some(({ refused }) => refused !== null) ? EXIT.failed : EXIT.ok
  } finally {
    dataDir.lock.release()
  }
}

/**
 * Plans the recovery of the ranges in a data directory, and applies it if confirmed.
 * @param wanted range ids, or null for all ranges
 */
async function recoverDataDir(dataDir: DataDirectory, wanted: readonly string[] | null, { yes, force }: RecoverFlags) {
  const { storePath } = await import('../../data-dir/engine.ts')
  const { planRecovery, recoveryWrites, votersOf } = await import('../../kv/store/offline/unsafe-recovery.ts')
  const { STREAM_RECOVERY } = await import('../../stream/index.ts')
  if (!existsSync(storePath(dataDir.path))) {
    throw new CommandError(
      EXIT.failed,
      `"${dataDir.path}" contains no ranges: its node used the memory engine, or never had a replica`,
    )
  }
  const engine = await openOfflineEngine(dataDir)
  try {
    const known = planRecovery(engine, dataDir.hostId)
    const missing = (wanted ?? []).filter((id) => !known.some(({ range }) => range === id))
    if (missing.length > 0) {
      const there = known.map(({ range }) => range).join(', ') || 'none'
      throw new CommandError(
        EXIT.usage,
        `There is no range "${missing[0]}" in "${dataDir.path}"; available ranges: ${there}`,
      )
    }
    const running = force === true ? new Map<string, string>() : await runningNodes(dataDir, known)
    const ranges = known
      .filter(({ range }) => wanted === null || wanted.includes(range))
      .map((recovery) => {
        if (recovery.refused !== null) return recovery
        return { ...recovery, refused: objection(votersOf(engine, recovery), dataDir.hostId, running) }
      })
    const todo = ranges.filter(({ refused, alone }) => refused === null && !alone)
    if (!yes || todo.length === 0) return { ranges, done: false }
    // Delete the data directories of this node's worker processes. They hold only copies of ranges, and those copies
    // could contain writes that the recovered ranges lack.
    retireWorkers(dataDir.path, 0)
    // Write the recovered state of all ranges in one atomic batch: a partly recovered range would be worse than an
    // unrecovered one.
    const writes = todo.flatMap((recovery) => recoveryWrites(engine, dataDir.hostId, recovery, [STREAM_RECOVERY]))
    await engine.write({ writes, sync: true })
    return { ranges, done: true }
  } finally {
    await engine.close()
  }
}

/**
 * Finds the running nodes that hold other replicas of the ranges to be recovered. A node counts as running if it
 * accepts connections. Returns a map from node id to name.
 */
async function runningNodes(dataDir: DataDirectory, ranges: readonly Recovery[]): Promise<Map<string, string>> {
  const holders = new Set(ranges.flatMap(({ others }) => others))
  const nodes = readAddresses(dataDir.path).filter(({ id }) => holders.has(id))
  const listening = await Promise.all(nodes.map(isListening))
  return new Map(nodes.filter((_, index) => listening[index]).map(({ id, name }) => [id, name]))
}

/**
 * Returns why a range must not be recovered, or null. Recovering a range that still has a quorum would fork it and
 * discard acknowledged writes.
 */
function objection(voters: readonly string[], self: string, running: ReadonlyMap<string, string>): string | null {
  const names = voters.flatMap((id) => running.get(id) ?? []).sort()
  const available = names.length + (voters.includes(self) ? 1 : 0)
  if (names.length === 0 || available <= voters.length / 2) return null
  return `it has a quorum once this node is started (running voters: ${names.join(', ')}); use --force if their data is lost`
}

export function formatRecovered({ path, hostId, ranges, done }: Recovered): string {
  const rows = ranges.map(({ range, role, others, applied, commit, last, lastTerm, changes, refused, alone }) => {
    const what =
      refused !== null
        ? `CANNOT: ${refused}`
        : alone
          ? 'already the only voter'
          : done
            ? 'recovered'
            : 'would be recovered'
    const numbers = [applied, commit, last, lastTerm, changes].map(String)
    return [range, role ?? '-', ...numbers, others.join(',') || '-', what]
  })
  const header = ['RANGE', 'WAS', 'APPLIED', 'COMMIT', 'LAST', 'LAST TERM', 'CHANGES DROPPED', 'REMOVED NODES', '']
  const table = formatTable([header, ...rows])
  const todo = ranges.filter(({ refused, alone }) => refused === null && !alone).length
  const title = `${path}, host ${hostId}\n`
  return todo === 0 ? `${title}${table}\nThere is nothing to recover.\n` : `${title}${table}\n${warning(done)}`
}

function warning(done: boolean): string {
  const lines = [
    'WARNING: this permanently removes a majority of the voters of these ranges.',
    '  If the missing nodes are only down and their disks are intact, restart them instead: that loses nothing.',
    '  Writes that were acknowledged to clients but had not reached this node ARE LOST.',
    '  Do this on ONE node for each range: the one with the highest LAST TERM, and among those the highest LAST (log index).',
    '  NEVER restart the REMOVED NODES with their old data: empty their data directories first.',
    done
      ? 'Done. Start this node: it is now the only voter of these ranges, and the balancers will replicate them to other nodes.'
      : 'Nothing was changed. Repeat the command with --yes to apply it.',
  ]
  return `${lines.join('\n')}\n`
}
