/** Runs Pebble, the test server of Let's Encrypt, on loopback. Its own DNS server resolves every name to 127.0.0.1. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { type Finished, runCli, spawnCommand } from '../modules/cli/run-cli.ts'
import { freePorts } from '../support/free-ports.ts'
import { fetchTrusting } from '../support/https.ts'
import { diesWithParent } from '../support/node-process.ts'
import { until } from '../support/wait.ts'

export interface Pebble {
  /** The root CA of the issued certificates, as PEM. */
  root: string
  /** The directory that replaces /etc/letsencrypt/live. */
  live: string
  /** Runs one certbot command line, with further options that confine it to this server and to temporary directories. */
  certbot(command: string): Promise<Finished>
}

/** Starts the servers for the current test, with their files in a new directory. */
export async function startPebble(directory: string): Promise<Pebble> {
  mkdirSync(directory, { mode: 0o700 })
  const path = (name: string) => join(directory, name)
  const [acme, management, dns, dnsManagement] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`)
  const [httpPort, tlsPort] = await freePorts(2)

  for (const args of [['create-ca'], ['issue-server', '127.0.0.1']]) {
    expect(await runCli(['certs', ...args], { cwd: directory })).toMatchObject({ code: 0 })
  }
  const tls = { certificate: path('tls-cert.pem'), privateKey: path('tls-key.pem') }
  const pebble = { listenAddress: acme, managementListenAddress: management, httpPort, tlsPort, ...tls }
  writeFileSync(path('pebble.json'), JSON.stringify({ pebble }))

  const onlyDns = ['-http01=', '-https01=', '-tlsalpn01=', '-defaultIPv6=', '-defaultIPv4=127.0.0.1']
  serve(['pebble-challtestsrv', `-dns01=${dns}`, `-management=${dnsManagement}`, ...onlyDns])
  // By default, Pebble sleeps, rejects requests and skips challenges at random.
  const predictable = { PEBBLE_VA_NOSLEEP: '1', PEBBLE_WFE_NONCEREJECT: '0', PEBBLE_AUTHZREUSE: '0' }
  serve(['pebble', `-config=${path('pebble.json')}`, `-dnsserver=${dns}`], predictable)

  const get = fetchTrusting(readFileSync(path('tls-ca.pem'), 'utf8'))
  await until(() => fetch(`http://${dnsManagement}/`))
  await until(() => get(`https://${acme}/dir`))
  const root = await until(async () => (await get(`https://${management}/roots/0`)).text())

  const options = [
    `--server=https://${acme}/dir`,
    ...['config', 'work', 'logs'].map((name) => `--${name}-dir=${path(name)}`),
    '--http-01-address=127.0.0.1',
    `--http-01-port=${httpPort}`,
    '--non-interactive',
    '--no-eff-email',
    '--no-random-sleep-on-renew',
  ]
  const env = { REQUESTS_CA_BUNDLE: path('tls-ca.pem'), no_proxy: '*' }
  const certbot = (command: string) => {
    const line = command.replaceAll('\\\n', '').trim()
    // The options would not apply to a second command.
    expect(line).toMatch(/^certbot [^\n;&|#]+$/)
    return spawnCommand(['sh', '-c', `exec ${line} "$@"`, 'sh', ...options], { env }).finished
  }
  return { root, live: path('config/live'), certbot }
}

function serve(command: string[], env: Record<string, string> = {}): void {
  const server = spawnCommand(command, { env, prefix: diesWithParent() })
  onTestFinished(async ({ task }) => {
    server.kill('SIGKILL')
    const { stdout, stderr } = await server.finished
    if (task.result?.state === 'fail') console.error(`Output of ${command[0]}:\n${(stdout + stderr).slice(-2_000)}`)
  })
}
