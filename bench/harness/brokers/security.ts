/** Secures a local cluster and its devices with the commands that an operator would use. */
import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { parse, stringify } from 'yaml'
import { readCredentials } from '../../../src/cli/bench/credentials.ts'
import { type Broker, type DeviceLogin, deviceName, type FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import { flockmqProgram } from '../brokers/flockmq.ts'
import { temporaryDirectory } from '../brokers/index.ts'
import type { LocalCluster, LocalClusterNode } from './local-cluster.ts'

/** What a device may do. `%c` is its client id. */
export const DEVICE_RULES = [
  { action: 'publish', filter: 'status/%c' },
  { action: 'publish', filter: 'data/%c' },
  { action: 'subscribe', filter: 'cmd/%c/#' },
] as const
export const DEVICE_ROLE = 'device'

/** The files that `flockmq init --tls` wrote. */
export interface SecureSetup {
  /** The configuration file, for `LocalClusterOptions.tlsConfig`. */
  config: string
  /** The files of the TLS listener. */
  cert: string
  key: string
  /** The file that devices trust. */
  ca: string
  checkout: string | undefined
}

/** The credentials of a fleet. */
export interface Accounts {
  setup: SecureSetup
  devices: DeviceLogin[]
  /** A user with access to all topics, and no bound client id. */
  backEnd: { username: string; password: Buffer }
}

/**
 * Runs `flockmq init --tls` for a cluster, which gives it a secret, stored users, and TLS for clients.
 * The harness chooses the addresses, and reads the API on the loopback interface without TLS or a token.
 */
export async function initSecure(checkout?: string): Promise<SecureSetup> {
  const directory = temporaryDirectory('init')
  const hosts = '127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003'
  const { next } = JSON.parse(await runProgram(checkout, ['init', directory, '--tls', '--cluster', hosts, '--json']))
  const config = join(directory, 'flockmq.yml')
  const { node: _node, api: _api, cluster, ...kept } = parse(readFileSync(config, 'utf8'))
  writeFileSync(config, stringify({ ...kept, api: { insecure: true }, cluster: { secretFile: cluster.secretFile } }))
  const { cert, key } = kept.mqtt.listeners.tls.tls
  return { config, cert, key, ca: join(directory, /--ca .*\/([\w-]+\.pem)/.exec(next.publish)![1]!), checkout }
}

/** Creates the back end's user, and for each device a user with a role, a generated secret and a bound client id. */
export async function createAccounts(cluster: LocalCluster, setup: SecureSetup, count: number): Promise<Accounts> {
  const secrets = join(temporaryDirectory('secrets'), 'secrets.csv')
  const rows = Array.from({ length: count }, (_, i) => `${deviceName(i)},${DEVICE_ROLE},${deviceName(i)}`)
  await importDevices(cluster, setup, ['name,roles,client_id', ...rows, 'back-end,backend,'], ['--generate', secrets])
  const devices = await readCredentials(secrets, count + 1)
  const { username, password } = devices.pop()!
  return { setup, devices, backEnd: { username, password: Buffer.from(password) } }
}

/** Creates the devices' role, and imports the lines of a CSV file. */
export async function importDevices(
  { target }: LocalCluster,
  { checkout }: SecureSetup,
  lines: readonly string[],
  flags: readonly string[] = [],
): Promise<void> {
  const api = ['--api', `http://${target.host}:${target.apiPort}`]
  const file = join(temporaryDirectory('devices'), 'devices.csv')
  writeFileSync(file, `${lines.join('\n')}\n`)
  const rules = DEVICE_RULES.map(({ action, filter }) => `allow ${action} ${filter}`)
  await runProgram(checkout, ['roles', 'set', DEVICE_ROLE, ...rules, ...api])
  await runProgram(checkout, ['users', 'import', file, ...flags, ...api])
}

export function tlsBroker(port: number, { ca }: SecureSetup): Broker {
  return { url: `mqtts://127.0.0.1:${port}`, transport: { tls: { ca: readFileSync(ca, 'utf8') }, caSetting: '--ca' } }
}

/**
 * Returns the fleet with TLS and a credential per device, or unchanged if there are no accounts.
 * @param first the index of the first device's credential
 */
export function secured(
  spec: FleetSpec,
  nodes: readonly LocalClusterNode[],
  accounts: Accounts | undefined,
  first = 0,
): FleetSpec {
  if (accounts === undefined) return spec
  const brokers = nodes.map(({ tlsPort }) => ({ ...tlsBroker(tlsPort, accounts.setup), ...accounts.backEnd }))
  return { ...spec, brokers, topicPrefix: '', logins: accounts.devices.slice(first, first + spec.devices) }
}

export async function runProgram(checkout: string | undefined, words: readonly string[]): Promise<string> {
  return (await promisify(execFile)(process.execPath, [flockmqProgram(checkout), ...words])).stdout
}
