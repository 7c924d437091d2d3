/** Runs the commands of docs/operations/docker.md against a mock of Docker that starts real nodes and a real HAProxy. */
import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { TLSSocket } from 'node:tls'
import { connectAsync, type IClientOptions } from 'mqtt'
import { describe, expect, onTestFinished, test } from 'vitest'
import { createAuthority, issueServer } from '../../src/features/certificates/pki/issue.ts'
import { isInHistory, obtainRelease } from '../compat/release.ts'
import { blocksOf, Terminal } from '../docs/run-page.ts'
import { Network } from '../support/network.ts'
import { repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { expectAcceptance } from './acceptance.ts'
import { shellLine } from './containers.ts'
import { currentImage, MockDocker } from './mock-docker.ts'

const SECTIONS = readFileSync('docs/operations/docker.md', 'utf8').split(/^##+ /m)
const DAY_MS = 86_400_000
const canRun = Network.unavailableReason() === null && spawnSync('haproxy', ['-v']).status === 0

const RECIPES = [
  { start: 'One container', restore: 'Restore one container', nodes: ['flockmq'], tolerates: 0 },
  { start: 'Docker Compose', restore: 'Restore with Compose', nodes: ['node-1', 'node-2', 'node-3'], tolerates: 1 },
]

const sectionOf = (heading: string): string => SECTIONS.find((text) => text.startsWith(`${heading}\n`))!

/** A terminal in the checkout. Unlike a plain {@link Terminal}, it keeps all variables and functions between blocks. */
async function openMachine() {
  const docker = new MockDocker()
  const terminal = await Terminal.open({ prefix: docker.networkOf('machine'), commands: { docker: docker.script } })
  let prelude = 'set -a\n'
  const run = async (script: string) => (await terminal.run(prelude + script)).stdout
  const follow = async (...headings: string[]) => {
    for (const section of headings.map(sectionOf)) {
      const blocks = blocksOf(section).filter(({ language }) => language === 'sh' || language === 'text')
      const fenced = blocks.map(
        ({ language, content }) => `\`\`\`${language}\n${language === 'sh' ? prelude : ''}${content}\`\`\`\n`,
      )
      await terminal.runPage(fenced.join(''))
      prelude += section.match(/^\w+\(\) \{[^}]*\}\n/gm)?.join('') ?? ''
    }
  }
  await run(shellLine(['cd', resolve('.')]))
  return { docker, home: terminal.home, run, follow }
}

async function connectDevice(url: string, options: IClientOptions) {
  const connect = () => connectAsync(url, { protocolVersion: 5, reconnectPeriod: 0, ...options }, false)
  const client = (await repeatIfAllowed(connect, ['DISCONNECTED'])).on('error', () => {})
  onTestFinished(() => client.endAsync(true))
  return client
}

/** Connects with a persistent session, and returns the first message of its queue. */
function firstQueued(url: string, options: IClientOptions): Promise<string> {
  return new Promise((received, failed) => {
    const customHandleAcks = (_topic: string, payload: Buffer) => received(String(payload))
    connectDevice(url, { ...options, clean: false, customHandleAcks }).catch(failed)
  })
}

describe.skipIf(!canRun).each(RECIPES)('$start (skipped without root or haproxy)', (recipe) => {
  const { start, restore, nodes, tolerates } = recipe
  const [unpack, list] = blocksOf(sectionOf('Restore')).map(({ content }) => content)
  const choose = `${list}BACKUP=$(toolbox find /var/backups/flockmq -name '*.backup')`

  test('passes the acceptance test, and is restored on a new machine', { tags: 'long' }, async () => {
    const { docker, run, follow } = await openMachine()
    await follow('Build the image', 'Create the configuration', start, 'Add a device')
    const url = `mqtts://127.0.0.1:${await docker.forward(8883)}`
    const tls = { ca: await run('cat tls-ca.pem'), servername: 'mqtt.example.net' }
    await expectAcceptance({
      flockmq: (args) => run(shellLine(['flockmq', ...args])),
      endpoint: () => ({ url, ...tls }),
      async killNode() {
        await docker.crash(nodes[0]!)
        await until(async () => expect(await run('flockmq status')).toContain(`tolerates  ${tolerates}`))
      },
      backUp: () => follow('Back up'),
      async wipeAndRestore() {
        await run(choose)
        await follow(restore)
      },
    })

    await docker.reset()
    await run(unpack + choose)
    await follow(restore)
    const password = (await run('cat sensor-4.password')).trim()
    await connectDevice(url, { ...tls, clientId: 'sensor-4', username: 'sensor-4', password })
    await until(async () => expect(await run('flockmq sessions --json')).toContain(docker.clientAddress))
  })

  test('renews its certificate, and takes a new name and a changed file', { tags: 'long' }, async () => {
    const { docker, run, follow } = await openMachine()
    await follow('Build the image', 'Create the configuration')
    const file = (name: string) => join(docker.volume('flockmq-config'), name)
    const nowMs = Date.now() - 70 * DAY_MS
    const authority = await createAuthority('servers', { nowMs })
    const ca = authority.cert
    const old = await issueServer(authority, ['localhost', '127.0.0.1'], { days: 100, nowMs })
    writeFileSync(file('tls-ca.pem'), ca)
    writeFileSync(file('tls-ca-key.pem'), authority.key)
    writeFileSync(file('tls-cert.pem'), old.cert)
    writeFileSync(file('tls-key.pem'), old.key)
    await follow(start, 'Add a device')
    for (const node of nodes) await until(() => expect(docker.logOf(node)).toMatch(/Renewed the TLS certificate/))
    const url = `mqtts://127.0.0.1:${await docker.forward(8883)}`
    const login = { ca, clientId: 'sensor-4', username: 'sensor-4', password: (await run('cat *.password')).trim() }
    await until(async () => {
      const served = ((await connectDevice(url, login)).stream as TLSSocket).getPeerX509Certificate()!
      expect(Date.parse(served.validTo)).toBeGreaterThan(Date.parse(new X509Certificate(old.cert).validTo))
    })

    await follow('Certificates')
    await until(() => connectDevice(url, { ...login, servername: 'broker.example.net' }))
    const [copyOut, copyIn] = blocksOf(sectionOf('Change the configuration')).map(({ content }) => content)
    expect(await run(`${copyOut}echo 'log: { level: warn }' >> flockmq.yml\n${copyIn}`)).toContain('log.level')
    if (nodes.length > 1) await follow('Upgrade')
    const api = '--api https://127.0.0.1:8091 --ca /etc/flockmq/tls-ca.pem --token-file /etc/flockmq/api-token'
    const users = `docker run --network host -v flockmq-config:/etc/flockmq flockmq users ${api}`
    await until(async () => expect(await run(users)).toContain('sensor-4'))
  })

  test("takes over the tutorial's CA, users and queued messages", { tags: 'long' }, async () => {
    const { docker, run, follow } = await openMachine()
    await follow('Build the image')
    onTestFinished(async () => void (await run('command flockmq stop --data ~/flockmq-tutorial/data || true')))
    const app = '--url mqtts://127.0.0.1:8883 --ca tls-ca.pem -u app --password-file app.password --qos 1 -t a'
    // The invitation leaves a seed in the file, as step 8 of the tutorial does.
    await run(`mkdir -m 700 ~/flockmq-tutorial; cd ~/flockmq-tutorial
      flockmq init --tls
      FLOCKMQ_CONFIG=$PWD/flockmq.yml
      flockmq start --daemon
      flockmq users add app --role backend --generate > app.password
      flockmq sub ${app} -i app --session 86400 --timeout 2
      flockmq pub ${app} -m queued
      flockmq invite beta --local 10
      cd ~/broker`)
    await follow('Continue from the tutorial', restore)
    const password = (await run('cat ~/flockmq-tutorial/app.password')).trim()
    const login = { ca: await run('cat tls-ca.pem'), clientId: 'app', username: 'app', password }
    expect(await firstQueued(`mqtts://127.0.0.1:${await docker.forward(8883)}`, login)).toBe('queued')
  })
})

test.skipIf(!canRun || !isInHistory('ed383d02'))(
  'a Compose installation of 0.5.0 keeps its ports, logins and data in a full stop (skipped without root, haproxy or history)',
  { tags: 'long' },
  async () => {
    const { docker, home, run } = await openMachine()
    obtainRelease('ed383d02', undefined, home)
    const root = join(home, 'ed383d02')
    docker.image = { root, dockerfile: readFileSync(join(root, 'deploy/docker/Dockerfile'), 'utf8') }
    await run(`cd ${root}/deploy/docker
      echo "FLOCKMQ_CLUSTER_SECRET=$(openssl rand -base64 32)" > .env
      echo "FLOCKMQ_API_TOKEN=$(openssl rand -hex 24)" >> .env
      echo secret | ${root}/build/main.js passwd users.yml alice --stdin
      chmod a+r users.yml
      docker compose up -d
      until docker compose exec node-1 flockmq status | grep 'tolerates  1'; do sleep 1; done`)
    const login = { username: 'alice', password: 'secret' }
    const session = { ...login, clientId: 'app', clean: false, properties: { sessionExpiryInterval: 86_400 } }
    let url = `mqtt://127.0.0.1:${await docker.forward(1883)}`
    const subscriber = await connectDevice(url, session)
    await repeatIfAllowed(() => subscriber.subscribeAsync('a', { qos: 1 }))
    await subscriber.endAsync()
    const publisher = await connectDevice(url, login)
    await repeatIfAllowed(() => publisher.publishAsync('a', 'queued', { qos: 1 }))

    docker.image = currentImage()
    await run(`docker compose down && docker compose up -d
      until docker compose exec node-1 flockmq status | grep 'tolerates  1'; do sleep 1; done`)
    url = `mqtt://127.0.0.1:${await docker.forward(1883)}`
    await expect(connectDevice(url, {})).rejects.toMatchObject({ code: 0x87 })
    await expect(connectDevice(url, { ...login, password: 'wrong' })).rejects.toMatchObject({ code: 0x86 })
    await connectDevice(`ws://127.0.0.1:${await docker.forward(8083)}/mqtt`, login)
    expect(await firstQueued(`mqtt://127.0.0.1:${await docker.forward(1883)}`, session)).toBe('queued')
  },
)
