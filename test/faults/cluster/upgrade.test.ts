import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { connect as begin, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { accepted } from '../../support/accepted.ts'
import { builtMain } from '../../support/build.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

/** A feature that only the simulated next version has. */
const FEATURE = 'made-up'
const NEXT = '99.0.0+made-up'
/** Overrides the fleet's default engine, so that state survives a restart. */
const ON_DISK = ['--set', 'store.engine=auto']

const directory = mkdtempSync(join(tmpdir(), 'flockmq-upgrade-'))
let next = ''

beforeAll(async () => {
  next = await buildOfNextVersion()
})
afterAll(() => rmSync(directory, { recursive: true, force: true }))

/** Builds a copy of this program with another version and one more feature. */
async function buildOfNextVersion(): Promise<string> {
  const build = dirname(await builtMain())
  cpSync(build, join(directory, 'build'), { recursive: true, filter: (path) => path !== join(build, 'dev') })
  for (const shared of ['node_modules', 'proto']) symlinkSync(resolve(shared), join(directory, shared))
  const about = JSON.parse(readFileSync('package.json', 'utf8'))
  const [version, id] = NEXT.split('+')
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ ...about, version }))
  writeFileSync(join(directory, 'build/build-id'), id!)
  const file = join(directory, 'build/node/node.js')
  const code = readFileSync(file, 'utf8')
  const changed = code.replace('gates: ALL_GATES', `gates: ['${FEATURE}', ...ALL_GATES]`)
  expect(changed).not.toBe(code)
  writeFileSync(file, changed)
  return join(directory, 'build/main.js')
}

async function connect(node: NodeProcess, clientId: string, got: string[] = []): Promise<MqttClient> {
  const properties = { sessionExpiryInterval: 600 }
  const options = { clientId, protocolVersion: 5, clean: false, reconnectPeriod: 0, properties } as const
  const client = begin(`mqtt://${node.listener('tcp')}`, options)
  client.on('message', (_topic, payload) => got.push(String(payload)))
  await accepted(client)
  return client
}

/** Restarts a node and waits until all ranges are fully replicated again. */
async function restart(fleet: Fleet, node: NodeProcess, program?: string): Promise<void> {
  expect(await node.kill('SIGTERM')).toMatchObject({ code: 0 })
  await node.start(program)
  await fleet.waitUntilFormed()
  await fleet.replicated(3)
}

/** Publishes until it is acknowledged, because there is briefly no leader after a node stops. */
async function publish(node: NodeProcess, payload: string): Promise<void> {
  let refused: unknown = null
  const attempt = async () => {
    const client = await connect(node, 'publisher')
    const closed = new Promise<never>((_, reject) => client.on('close', () => reject(new Error('It was closed'))))
    await Promise.race([client.publishAsync('to/reader', payload, { qos: 1 }), closed])
    closed.catch(() => {})
    await client.endAsync(true)
    return true
  }
  const taken = () =>
    attempt().catch((error) => {
      refused = error
      return false
    })
  await until(`"${payload}" is acknowledged`, taken).catch((cause) => {
    throw new Error(`${cause.message}: ${refused}`, { cause })
  })
}

test('a rolling upgrade can be rolled back until all nodes are upgraded, and then opens the feature gate', async () => {
  await using(async (fleet) => {
    const [first, second, third] = [fleet.add(ON_DISK), fleet.add(), fleet.add()]
    // Found the cluster with the current version, because the next one would open the gate immediately.
    await first.start()
    for (const node of [second, third]) node.args = ['--seed', first.address, ...ON_DISK]
    await Promise.all([second.start(next), third.start(next)])
    await fleet.waitUntilFormed()
    await fleet.replicated(3)
    const versions = async (seenBy: NodeProcess) => (await seenBy.members()).members.map(({ version }) => version)
    const [old] = await versions(third)
    expect(await versions(third)).toEqual([old, NEXT, NEXT])
    expect(old).not.toBe(NEXT)
    const reader = await connect(first, 'reader')
    await reader.subscribeAsync('to/reader', { qos: 1 })
    await reader.endAsync()
    await publish(third, 'mixed')

    // The gate stays closed while any node lacks the feature, so a downgrade is possible.
    await restart(fleet, second)
    expect(await versions(first)).toEqual([old, old, NEXT])
    await publish(second, 'back')
    await restart(fleet, second, next)
    await publish(third, 'two of three')
    const gateIs = (row: RegExp) => until(String(row), async () => row.test((await third.run('gates')).stdout))
    await gateIs(new RegExp(`^${FEATURE} +shut +${first.name}$`, 'm'))
    await second.runUntilOk('gates', 'hold')
    await restart(fleet, first, next)
    expect(await versions(third)).toEqual([NEXT, NEXT, NEXT])
    await publish(third, 'all')
    await gateIs(new RegExp(`^${FEATURE} +shut +-$[^]*^Gates are held`, 'm'))
    await second.runUntilOk('gates', 'release')
    await gateIs(new RegExp(`^${FEATURE} +open`, 'm'))

    // Once the gate is open, an old version exits with an error, and the other nodes continue.
    await third.kill('SIGTERM')
    const refused = await third.ends()
    expect(refused.code).toBe(1)
    expect(refused.stderr).toContain(`lacks features that the cluster has enabled: ${FEATURE}; upgrade it`)
    expect(refused.stdout + refused.stderr).not.toContain('Disk write failed')
    await publish(first, 'without the third')

    const got: string[] = []
    const again = await connect(second, 'reader', got)
    const sent = ['mixed', 'back', 'two of three', 'all', 'without the third']
    await until('all that was acknowledged', async () => new Set(got).size === sent.length)
    expect([...new Set(got)]).toEqual(sent)
    await again.endAsync()
  })
})
