/** Runs FlockMQ with each source of users, and Mosquitto with a password file, behind one interface. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { hashPassword } from '../../../src/auth/password.ts'
import type { DeviceLogin } from '../../../src/loadgen/fleet/spec.ts'
import { freePort } from '../../../test/support/free-ports.ts'
import { PostgresServer } from '../../../test/support/postgres.ts'
import { type BrokerOptions, startBroker, temporaryDirectory } from '../../harness/brokers/index.ts'
import { LocalCluster, type LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { DEVICE_ROLE, DEVICE_RULES, importDevices, type SecureSetup } from '../../harness/brokers/security.ts'

export const PROVIDERS = ['builtin', 'file', 'postgres'] as const
export type Provider = (typeof PROVIDERS)[number]

/** Where devices return to: the restarted node, the same with two workers, or a node that has joined it since. */
export type Destination = 'restart' | 'workers' | 'node'

export interface Site {
  /** The process that devices connect to. */
  server(): { pid: number; port: number; tlsPort: number }
  /** Resolves when a new process at the destination is ready. Mosquitto has only `restart`. */
  moveTo(destination: Destination): Promise<void>
  stop(): Promise<void>
}

export interface SiteOptions {
  set: readonly string[]
  cpuProf?: string
}

const PASSWORD = 'an ordinary password'
const STOP_MS_MAX = 30_000
const START_MS_MAX = 180_000

/** Returns the credential of a device whose password a person has chosen. */
export function ordinaryLogin(name: string): DeviceLogin {
  return { clientId: name, username: name, password: PASSWORD }
}

/** Starts one node, without users. */
export async function startFlockmq(
  { config, checkout }: SecureSetup,
  { set, cpuProf }: SiteOptions,
): Promise<Site & { cluster: LocalCluster }> {
  const nodeOptions = cpuProf === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${cpuProf}`]
  const cluster = await LocalCluster.start({
    nodes: 1,
    set,
    nodeOptions,
    checkout,
    tlsConfig: config,
    msMax: START_MS_MAX,
  })
  let node: LocalClusterNode = cluster.nodes[0]!
  let hasWorkers = false
  const restart = async (withWorkers: boolean) => {
    await node.child.stop(STOP_MS_MAX)
    cluster.relaunch(node, withWorkers ? ['node.workers=2'] : [])
    hasWorkers = withWorkers
    await cluster.untilReady()
  }
  return {
    cluster,
    server: () => ({ ...node.target, tlsPort: node.tlsPort }),
    moveTo: async (destination) => {
      if (destination !== 'node' || cluster.nodes.length > 1) return await restart(destination === 'workers')
      if (hasWorkers) await restart(false)
      await cluster.grow(3)
      await cluster.untilReplicated()
      node = cluster.nodes[1]!
    },
    stop: () => cluster.stop(),
  }
}

/**
 * Starts one node whose users have the password of {@link ordinaryLogin}, and have never logged in. They share one
 * scrypt hash, which saves minutes of setup. The CPU time of their first logins shows that the broker gains nothing by it.
 */
export async function startWithUsers(
  provider: Provider,
  names: readonly string[],
  setup: SecureSetup,
  options: SiteOptions,
): Promise<Site> {
  const hash = await hashPassword(PASSWORD)
  const start = (...plugins: string[]) =>
    startFlockmq(setup, { ...options, set: [...plugins.map((setting) => `plugins.${setting}`), ...options.set] })
  if (provider === 'builtin') {
    const site = await start()
    const rows = names.map((name) => `${name},"${hash}",${DEVICE_ROLE},${name}`)
    await importDevices(site.cluster, setup, ['name,password_hash,roles,client_id', ...rows])
    return site
  }
  if (provider === 'file') {
    const { users, acl } = writeUserFiles(names.map((name) => `${name}:${hash}`))
    return await start('auth=file', `authFile.path=${users}`, `authFile.acl=${acl}`)
  }
  const database = await startDatabase(names, hash)
  const site = await start(
    'auth=postgres',
    `authPostgres.url=${database.url}`,
    `authPostgres.loginQuery=SELECT password_hash, true AS owns_client_id FROM device WHERE name = \${username} AND name = \${clientid}`,
    `authPostgres.aclQuery=SELECT permission, action, topic FROM rule, device WHERE name = \${username}`,
  )
  return { ...site, stop: () => site.stop().finally(() => database.close()) }
}

/** Starts Mosquitto, whose passwords get the default hash of `mosquitto_passwd`. Without logins, it allows everyone. */
export async function startMosquitto({ cert, key }: SecureSetup, logins?: readonly DeviceLogin[]): Promise<Site> {
  const tlsPort = await freePort()
  const mosquittoConf = [`listener ${tlsPort} 127.0.0.1`, `certfile ${cert}`, `keyfile ${key}`]
  if (logins !== undefined) {
    const { users, acl } = writeUserFiles(logins.map(({ username, password }) => `${username}:${password}`))
    execFileSync('mosquitto_passwd', ['-U', users])
    mosquittoConf.push('allow_anonymous false', `password_file ${users}`, `acl_file ${acl}`)
  }
  const options: BrokerOptions = {
    name: 'mosquitto',
    host: '127.0.0.1',
    port: 0,
    pid: 0,
    apiPort: 0,
    set: [],
    mosquittoConf,
  }
  let broker = await startBroker(options)
  return {
    server: () => ({ ...broker.target, tlsPort }),
    moveTo: async () => {
      await broker.stop()
      broker = await startBroker(options)
    },
    stop: () => broker.stop(),
  }
}

/** Writes a password file and the devices' ACL in Mosquitto's formats, which FlockMQ also reads. */
function writeUserFiles(lines: readonly string[]): { users: string; acl: string } {
  const directory = temporaryDirectory('users')
  const files = { users: join(directory, 'passwd'), acl: join(directory, 'acl') }
  const rules = DEVICE_RULES.map(({ action, filter }) => `pattern ${action === 'publish' ? 'write' : 'read'} ${filter}`)
  writeFileSync(files.users, `${lines.join('\n')}\n`, { mode: 0o600 })
  writeFileSync(files.acl, `${rules.join('\n')}\n`, { mode: 0o600 })
  return files
}

async function startDatabase(names: readonly string[], hash: string): Promise<PostgresServer> {
  const database = await PostgresServer.start()
  await database.query('CREATE TABLE device (name text PRIMARY KEY, password_hash text)')
  await database.query('CREATE TABLE rule (permission text, action text, topic text)')
  await database.query('INSERT INTO device SELECT unnest($1::text[]), $2', [names, hash])
  for (const { action, filter } of DEVICE_RULES) {
    await database.query("INSERT INTO rule VALUES ('allow', $1, $2)", [action, filter])
  }
  return database
}
