/** Follows docs/security/tls.md#lets-encrypt with certbot and Pebble, and checks the deploy hook on its own. */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  chmodSync,
  chownSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest'
import { parse, stringify } from 'yaml'
import { blocksOf } from '../docs/run-page.ts'
import { runCli, spawnCommand } from '../modules/cli/run-cli.ts'
import { builtMain } from '../support/build.ts'
import { freePorts } from '../support/free-ports.ts'
import { repeatCommand, repeatIfAllowed } from '../support/repeat.ts'
import { fingerprintsOf, servedChain } from '../support/served-chain.ts'
import { until } from '../support/wait.ts'
import { startPebble } from './pebble.ts'
import { skipsWithout } from './programs.ts'

const NAME = 'mqtt.example.net'
/** The number of the service's user and group. It needs no entry in /etc/passwd. */
const SERVICE_ID = 61_883
const AS_SERVICE = ['setpriv', `--reuid=${SERVICE_ID}`, `--regid=${SERVICE_ID}`, '--clear-groups', '--pdeathsig=KILL']

let scratch: string
const path = (...names: string[]): string => join(scratch, ...names)
const read = (file: string): string => readFileSync(file, 'utf8')

beforeEach(() => {
  scratch = mkdtempSync(join(tmpdir(), 'flockmq-certbot-'))
  chmodSync(scratch, 0o755)
  onTestFinished(() => rmSync(scratch, { recursive: true, force: true }))
})

describe.skipIf(process.platform !== 'linux')('the deploy hook', () => {
  const group = String(process.getgid?.())
  const hook = (args: string[], lineage = path('live')) =>
    spawnSync(resolve('deploy/certbot/deploy-hook'), args, {
      cwd: scratch,
      env: { PATH: process.env.PATH, RENEWED_LINEAGE: lineage },
      encoding: 'utf8',
    })

  beforeEach(() => {
    mkdirSync(path('live'))
    writeFileSync(path('live/fullchain.pem'), 'chain\n')
    writeFileSync(path('live/privkey.pem'), 'key\n')
    writeFileSync(path('my file.pem'), 'previous')
  })

  afterEach(() => expect(readdirSync(scratch).sort()).toEqual(['live', 'my file.pem']))

  test('replaces the file with the chain and the key, which other users cannot read', () => {
    writeFileSync(path('my file.pem.new'), 'left by an interrupted run')
    expect(hook([path('my file.pem'), group])).toMatchObject({ status: 0, stderr: '' })
    expect(read(path('my file.pem'))).toBe('chain\nkey\n')
    expect(statSync(path('my file.pem')).mode & 0o777).toBe(0o640)
  })

  test('names the cause of a failure, and keeps the previous file', () => {
    const file = path('my file.pem')
    const expectFailure = ({ status, stderr }: ReturnType<typeof hook>, cause: string) => {
      expect(stderr).toContain(cause)
      expect(status).toBeGreaterThan(0)
      expect(read(file)).toBe('previous')
    }
    expectFailure(hook([]), 'expected a file and a group')
    expectFailure(hook(['my file.pem', group]), 'must be an absolute path')
    expectFailure(hook([file, group], ''), 'RENEWED_LINEAGE is not set')
    expectFailure(hook([file, 'no-such-group']), 'no-such-group')
    expectFailure(hook([path('live'), group]), 'directory')
    rmSync(path('live/privkey.pem'))
    expectFailure(hook([file, group]), 'privkey.pem')
  })
})

/** Returns the page's blocks of one language, with the paths and the group of this test. */
function pageBlocks(language: string): string[] {
  const page = read('docs/security/tls.md')
    .split("\n## Let's Encrypt\n")[1]!
    .replaceAll('/opt/flockmq', resolve('.'))
    .replaceAll('/etc/flockmq', path('etc'))
    .replaceAll(".pem flockmq'", `.pem ${SERVICE_ID}'`)
  return blocksOf(page).flatMap((block) => (block.language === language ? block.content : []))
}

function merged(base: unknown, change: unknown): unknown {
  if (typeof base !== 'object' || typeof change !== 'object') return change
  const result: Record<string, unknown> = { ...base }
  for (const [key, value] of Object.entries(change!)) result[key] = merged(result[key], value)
  return result
}

/** Runs `init --tls`. As under the systemd unit, the service can write only to its data directory. */
async function initService(): Promise<void> {
  const init = await runCli(['init', path('etc'), '--tls', '--stdin'], { input: 'a long password\n' })
  expect(init).toMatchObject({ code: 0 })
  execFileSync('chgrp', ['-R', String(SERVICE_ID), path('etc')])
  execFileSync('chmod', ['-R', 'g=rX,o=', path('etc')])
  mkdirSync(path('etc/data'))
  chownSync(path('etc/data'), SERVICE_ID, SERVICE_ID)
}

test.for([
  { listener: 'tls', edit: 0, keyType: 'ecdsa' },
  { listener: 'public', edit: 1, keyType: 'rsa' },
])(
  'certbot issues and renews an $keyType certificate for the listener $listener, while a client stays connected',
  { tags: 'long' },
  async ({ listener, edit, keyType }, { skip }) => {
    skip(skipsWithout('certbot', 'pebble', 'pebble-challtestsrv', 'openssl', 'setpriv'))
    const probe = await runCli(['--version'], { prefix: AS_SERVICE })
    skip(probe.code !== 0, 'It needs root, and a checkout and a Node.js that other users can read')

    const pebble = await startPebble(path('pebble'))
    await initService()
    const [issue, renew] = pageBlocks('sh').filter((block) => block.startsWith('certbot'))
    const issued = await pebble.certbot(`${issue!.trim()} --key-type ${keyType}`)
    expect(issued.code, issued.stderr).toBe(0)
    expect(issued.stdout.split('\n')).toEqual(expect.arrayContaining(pageBlocks('text')[0]!.split('\n')))
    expect(statSync(path('etc/lets-encrypt.pem'))).toMatchObject({ uid: 0, gid: SERVICE_ID })

    const config = path('etc/flockmq.yml')
    const [api, cluster, rpc, tls, other] = (await freePorts(5)).map((port) => ({ host: '127.0.0.1', port }))
    const listeners = { tcp: { port: 0 }, ws: { port: 0 }, tls, [listener]: other }
    const loopback = { api, cluster, rpc: { port: rpc!.port }, mqtt: { listeners } }
    writeFileSync(config, stringify([parse(read(config)), parse(pageBlocks('yaml')[edit]!), loopback].reduce(merged)))
    const node = spawnCommand([process.execPath, await builtMain(), 'start', '-c', config], { prefix: AS_SERVICE })
    onTestFinished(async ({ task }) => {
      node.kill('SIGKILL')
      await node.finished
      if (task.result?.state === 'fail') console.error(node.stdout + node.stderr)
    })
    await until('the node is ready', () => /^ready /m.test(node.stdout) || node.exitReport)
    expect(node.exitReport).toBeNull()

    const run = (...args: string[]) => runCli([...args, '-c', config], { cwd: scratch })
    const flockmq = (...args: string[]) => repeatCommand(args.join(' '), () => run(...args))
    const connect = async (port: number, ca: string, servername: string) => {
      const options = { username: 'admin', password: 'a long password', ca, servername, reconnectPeriod: 0 }
      const client = await repeatIfAllowed(() =>
        connectAsync(`mqtts://127.0.0.1:${port}`, { protocolVersion: 5, ...options }),
      )
      onTestFinished(() => void client.end(true))
      return client
    }
    const issuedChain = () => fingerprintsOf(read(join(pebble.live, NAME, 'fullchain.pem')))
    const privateCa = read(path('etc/tls-ca.pem'))
    const { port } = other!

    const first = issuedChain()
    expect(await servedChain(port)).toEqual(first)
    await expect(connect(port, privateCa, NAME)).rejects.toThrow('issuer certificate')
    await expect(connect(port, pebble.root, 'localhost')).rejects.toThrow('altnames')
    const subscriber = await connect(port, pebble.root, NAME)
    const received: string[] = []
    subscriber.on('message', (_, payload) => received.push(String(payload)))
    await subscriber.subscribeAsync('hello', { qos: 1 })
    await flockmq('pub', '--api', '-t', 'hello', '-m', 'before', '-q', '1')

    const renewed = await pebble.certbot(renew!)
    expect(renewed.code, renewed.stderr).toBe(0)
    expect(issuedChain()[0]).not.toBe(first[0])
    for (const each of listener === 'tls' ? [port, api!.port] : [port]) {
      await until(async () => expect(await servedChain(each)).toEqual(issuedChain()))
    }
    await (await connect(port, pebble.root, NAME)).publishAsync('hello', 'after', { qos: 1 })
    // The subscriber never reconnects, so both messages arrive over its first connection.
    await until(() => expect([...new Set(received)]).toEqual(['before', 'after']))
    expect(node.stdout + node.stderr).not.toMatch(/Cannot (reload|renew)/)
    if (listener === 'public') expect((await connect(tls!.port, privateCa, 'localhost')).connected).toBe(true)

    await flockmq('status')
    await flockmq('doctor')
    await flockmq('backup', path('cluster.backup'))
    const invite = ['invite', 'localhost', '--local', '10']
    expect(await run(...invite)).toMatchObject({ code: 2, stderr: expect.stringContaining('--copy-key') })
    await flockmq(...invite, '--copy-key')
  },
)
