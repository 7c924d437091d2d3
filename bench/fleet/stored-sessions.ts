/** Fills a data directory with the offline sessions of devices, and checks that a cluster still serves them. */
import { once } from 'node:events'
import { cpSync, renameSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { connectAsync, MqttClient } from 'mqtt'
import { NODE_FLAGS } from '../../deploy/node-flags.ts'
import { type BackupRecord, writeBackup, writeBackupFile } from '../../src/admin/backup/format/index.ts'
import { DEFAULT_TENANT } from '../../src/base/ids.ts'
import { commandFilter, deviceName } from '../../src/loadgen/fleet/spec.ts'
import { startPinned } from '../brokers/child.ts'
import { flockmqProgram } from '../brokers/flockmq.ts'
import { removeDirectory, temporaryDirectory } from '../brokers/index.ts'
import { LocalCluster, type LocalClusterOptions } from '../cluster/local-cluster.ts'
import { until } from '../cluster/until.ts'

/** The default expiry of an MQTT 3.1.1 session. */
const EXPIRY_SECONDS = 7 * 86_400
const STOP_MS_MAX = 120_000
/** A restore can time out on a busy machine. Running it again continues it. */
const RESTORE_ATTEMPTS = 5
const PROGRESS_MS = 10_000
const SAMPLED_SESSIONS = 20

/** Restores `sessions` sessions into one node, stops it, and saves its data directory as `directory`. */
export async function fillDirectory(
  directory: string,
  sessions: number,
  options: Omit<LocalClusterOptions, 'nodes'>,
  log: (line: string) => void,
): Promise<void> {
  const scratch = temporaryDirectory('sessions')
  const file = join(scratch, 'sessions.backup')
  const header = { id: 'sessions', createdAtMs: Date.now(), source: 'bench', tenant: null }
  await writeBackupFile(file, writeBackup(header, records(sessions)))
  const cluster = await LocalCluster.start({ ...options, nodes: 1 })
  const { host, apiPort, directory: data } = cluster.target
  const progress = setInterval(async () => {
    const stored = await cluster.metric('flockmq_inbox_sessions').catch(() => 'unknown')
    log(`restored ${stored} sessions with ${(cluster.cpuMicros() / 1e6).toFixed(1)} s of CPU time`)
  }, PROGRESS_MS)
  try {
    const args = [
      ...NODE_FLAGS,
      flockmqProgram(options.checkout),
      // With `skip`, the restore needs no first pass that looks for conflicts.
      ...['restore', file, '--on-conflict', 'skip', '--timeout', '600'],
      '--api',
      `http://${host}:${apiPort}`,
    ]
    for (let attempt = 1; ; attempt++) {
      const restore = startPinned(null, process.execPath, args)
      const [code] = await once(restore.process, 'close')
      if (code === 0) break
      const failure = `flockmq restore failed:\n${restore.output()}`
      if (attempt === RESTORE_ATTEMPTS) throw new Error(failure)
      log(failure)
    }
    log(`restored all sessions with ${(cluster.cpuMicros() / 1e6).toFixed(1)} s of CPU time`)
    await cluster.nodes[0]!.child.stop(STOP_MS_MAX)
    // The directory appears only when it is complete, because a later run reuses it.
    rmSync(`${directory}.partial`, { recursive: true, force: true })
    cpSync(data!, `${directory}.partial`, { recursive: true })
    renameSync(`${directory}.partial`, directory)
  } finally {
    clearInterval(progress)
    await cluster.stop()
    removeDirectory(scratch)
  }
}

function* records(sessions: number): Generator<BackupRecord> {
  const disconnectedAtMs = Date.now()
  for (let device = 0; device < sessions; device++) {
    const owner = { tenant: DEFAULT_TENANT, clientId: deviceName(device) }
    const connection = { user: '', address: '127.0.0.1', protocol: 4, expirySeconds: EXPIRY_SECONDS } as const
    yield { type: 'session', ...owner, ...connection, disconnectedAtMs, limits: null, receivedPacketIds: [] }
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    yield { type: 'subscription', ...owner, filter: commandFilter({ topicPrefix: '' }, device), ...options }
  }
}

/**
 * Throws unless every node has the routes of all sessions, and a sample of the offline sessions, from `first` on, receive
 * a message that is published before they resume.
 */
export async function checkSessions(cluster: LocalCluster, first: number, sessions: number): Promise<void> {
  const nodes = cluster.running
  for (const node of nodes) {
    const routes = await cluster.metric('flockmq_dist_routes', '', [node])
    if (routes < sessions) throw new Error(`Node ${node.name} has ${routes} routes, but there are ${sessions} sessions`)
  }
  for (let i = 0; i < SAMPLED_SESSIONS; i++) {
    const name = deviceName(sessions - 1 - Math.floor((i * (sessions - first)) / SAMPLED_SESSIONS))
    const [from, to] = [nodes[i % nodes.length]!.target, nodes[(i + 1) % nodes.length]!.target]
    const publisher = await connectAsync(`mqtt://${from.host}:${from.port}`, { reconnectPeriod: 0 }, false)
    await publisher.publishAsync(`cmd/${name}/check`, name, { qos: 1 })
    await publisher.endAsync()
    const device = new MqttClient(() => connect(to.port, to.host), { clientId: name, clean: false })
    let hasMessage = false
    device.on('error', () => {})
    device.on('message', (_topic, payload) => {
      hasMessage ||= String(payload) === name
    })
    await until(`session ${name} receives its message`, async () => hasMessage).finally(() => device.endAsync())
  }
}
