/**
 * Fills a data directory with the offline sessions of devices. It applies the commands of a restore with the broker's
 * own coprocessors, and writes the result to the database of a stopped node. Without Raft and reads from disk, that takes
 * a fraction of the time of `flockmq restore`.
 */
import { cpSync, renameSync, rmSync } from 'node:fs'
import { silentLogger } from '../../../src/base/logging.ts'
import { loadFlags } from '../../../src/command/load-config.ts'
import { openEngine } from '../../../src/data-dir/engine.ts'
import { routeCommand } from '../../../src/dist/store/codec.ts'
import { DEFAULT_TENANT, type InboxId, type NodeId } from '../../../src/domain/ids.ts'
import type { RestoreCommand, RestoreResponse } from '../../../src/inbox/backup/store/types.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { inboxStart, timerHeadKey } from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { encodeHead } from '../../../src/inbox/timers/store/timer-head.ts'
import type { Batch, Bounds, Engine } from '../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import { rowsOf } from '../../../src/kv/engine/scan.ts'
import { commandFilter, deviceName } from '../../../src/loadgen/fleet/spec.ts'
import { queueLimitsOf } from '../../../src/mqtt/subscriptions/session-routes.ts'
import { version } from '../../../src/process/version.ts'
import { defaultSettings } from '../../../src/tenant/settings.ts'
import { LocalCluster, type LocalClusterOptions } from '../../harness/brokers/local-cluster.ts'

/** The default expiry of an MQTT 3.1.1 session. */
const EXPIRY_SECONDS = 7 * 86_400
const BATCH_SESSIONS = 500
const LOG_SESSIONS = 100_000
const OPTIONS = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const LIMITS = queueLimitsOf(defaultSettings())

export interface Filling {
  sessions: number
  /** Whether each session belongs to the user with the device's name. */
  hasUsers: boolean
  /** The filters that all sessions have, besides their own. */
  commonFilters?: readonly string[]
}

/** Creates the data directory of a single node that stores sessions, each with its routes. */
export async function fillDirectory(
  directory: string,
  filling: Filling,
  options: Omit<LocalClusterOptions, 'nodes'>,
  log: (line: string) => void,
): Promise<void> {
  const { sessions } = filling
  // The directory gets its name only when it is complete, because a later run reuses it.
  const dataPath = `${directory}.partial`
  rmSync(dataPath, { recursive: true, force: true })
  const cluster = await LocalCluster.start({ ...options, nodes: 1 })
  await cluster.nodes[0]!.child.stop(options.msMax)
  cpSync(cluster.target.directory!, dataPath, { recursive: true })
  await cluster.stop()
  const { config } = loadFlags({ data: dataPath, set: [...options.set] }, ['store.'])
  const engine = await openEngine(config.store, {
    log: silentLogger,
    hostId: '' as NodeId,
    dataPath,
    version: version(),
  })
  try {
    for (let first = 0; first < sessions; first += BATCH_SESSIONS) {
      if (first % LOG_SESSIONS === 0) log(`stored ${first} of ${sessions} sessions`)
      const devices = Array.from({ length: Math.min(BATCH_SESSIONS, sessions - first) }, (_, i) => first + i)
      await engine.write({ writes: restore(engine, devices, filling), sync: first + BATCH_SESSIONS >= sessions })
    }
  } finally {
    await engine.close()
  }
  renameSync(dataPath, directory)
}

/** Returns the writes that add the sessions and routes of some devices. */
function restore(
  engine: Engine,
  devices: readonly number[],
  { hasUsers, commonFilters = [] }: Filling,
): Batch['writes'] {
  const filtersOf = (device: number) => [commandFilter({ topicPrefix: '' }, device), ...commonFilters]
  const memory = new MemoryEngine()
  const reader = {
    get: (key: Uint8Array) => memory.get('inbox', key),
    cursor: (bounds: Bounds = {}) => memory.cursor('inbox', bounds),
  }
  const nowMs = Date.now()
  const apply = (commands: readonly Command[]) => {
    const { writes, responses } = inboxCoprocessor.mutate(commands, reader, { nowMs, index: 1, boundary: {} })
    memory.apply({ writes: writes.map((write) => ({ family: 'inbox', write })), sync: false })
    return responses
  }
  // The head of the time index is the only stored record that the restore of a new session depends on.
  const key = timerHeadKey(undefined)
  // A node may stop before it has written the head. It has no sessions then, so its empty index is complete.
  const value = engine.get('inbox', key) ?? encodeHead({ incarnation: 0, covered: null, sweeping: false })
  memory.apply({ writes: [{ family: 'inbox', write: { type: 'put', key, value } }], sync: false })

  const commands = devices.map((device) =>
    restoreCommand(device, hasUsers ? deviceName(device) : '', filtersOf(device), nowMs),
  )
  const incarnations = apply(commands).map((response) => (response as RestoreResponse).incarnation)
  apply(commands.map(({ key }, i) => ({ type: 'finish-restore', key, incarnation: incarnations[i]! })))
  const writes: Batch['writes'] = []
  for (const { key, value } of rowsOf(reader.cursor()))
    writes.push({ family: 'inbox', write: { type: 'put', key, value } })
  devices.forEach((device, i) => {
    for (const filter of filtersOf(device)) {
      const { key, value } = routeCommand('add', {
        tenant: DEFAULT_TENANT,
        filter,
        receiver: { kind: 'inbox', inbox: deviceName(device) as InboxId, options: OPTIONS },
        incarnation: incarnations[i]!,
      })
      writes.push({ family: 'dist', write: { type: 'put', key, value } })
    }
  })
  return writes
}

function restoreCommand(
  device: number,
  user: string,
  filters: readonly string[],
  disconnectedAtMs: number,
): RestoreCommand {
  const client = { user, address: '127.0.0.1', protocol: 4, expirySeconds: EXPIRY_SECONDS } as const
  return {
    type: 'restore',
    key: inboxStart(DEFAULT_TENANT, deviceName(device) as InboxId),
    backup: 'sessions',
    replace: false,
    isFirst: true,
    isLast: true,
    session: { ...client, disconnectedAtMs, limits: LIMITS, receivedPacketIds: [] },
    subscriptions: filters.map((filter) => ({ filter, options: OPTIONS, pending: true })),
    entries: [],
  }
}
