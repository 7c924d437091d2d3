import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync, connect as open } from 'mqtt'
import { expect, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const SESSION = { clientId: 'meter', clean: false }
const urlOf = (node: NodeProcess) => `mqtt://127.0.0.1:${node.port('tcp')}`

async function publish(node: NodeProcess, from: number, to: number): Promise<void> {
  const client = await connectAsync(urlOf(node))
  for (let at = from; at < to; at += 100)
    await Promise.all(Array.from({ length: 100 }, (_, i) => client.publishAsync('t', String(at + i), { qos: 1 })))
  await client.endAsync()
}

/** Resumes the session, and expects the messages from 0 up to `count`. */
async function expectQueued(node: NodeProcess, count: number): Promise<void> {
  const received = new Set<string>()
  const client = open(urlOf(node), SESSION).on('message', (_topic, payload) => received.add(String(payload)))
  await until(() => received.has(String(count - 1)))
  await client.endAsync()
  expect(received.size).toBe(count)
}

test(
  '15,000 messages that one file allows survive a power cut, and a restore with another file',
  { tags: 'long' },
  () =>
    using(
      async (fleet) => {
        const files = [1, 2, 3].map((n) => join(fleet.directory, `n${n}.yml`))
        for (const file of files) writeFileSync(file, 'tenants: { default: { queueMessagesMax: 10000 } }')
        const nodes = await fleet.addPeers(3, (i) => ({ args: ['-c', files[i]!], ...(i === 1 && { workers: 2 }) }))
        const [edited, second, third] = nodes as [NodeProcess, NodeProcess, NodeProcess]
        await fleet.startAll()
        await fleet.replicated(3)
        await fleet.gatesOpen()
        writeFileSync(files[0]!, 'tenants: { default: { queueMessagesMax: 20000 } }')
        await edited.runUntilOk('config', 'reload')
        const meter = await connectAsync(urlOf(second), SESSION)
        await meter.subscribeAsync('t', { qos: 1 })
        await meter.endAsync()
        await publish(second, 0, 15_000)

        await Promise.all(nodes.map((node) => node.kill()))
        await Promise.all([second, third].map((node) => node.start().then(() => node.ready())))
        await publish(second, 15_000, 15_100)
        const { stdout } = await third.run('status')
        expect(stdout).toContain('disputed   tenants.default.queueMessagesMax is 20000, from the file of n1')
        expect((await third.run('settings', 'default')).stdout).toMatch(/queueMessagesMax .* configured for all on n1/)
        const backup = join(fleet.directory, 'cluster.backup')
        await third.runUntilOk('backup', backup)
        await expectQueued(second, 15_100)
        await Promise.all([second, third].map((node) => node.kill()))

        const restored = fleet.add(['-c', files[2]!])
        await restored.start()
        const result = await restored.runUntilOk('restore', backup)
        expect(result.stdout + result.stderr).toContain('settings unset --all-tenants queueMessagesMax`')
        await publish(restored, 15_100, 15_200)
        await expectQueued(restored, 15_200)
      },
      { engine: 'auto' },
    ),
)

test('a retention that one file has raised stays when its node is decommissioned', { tags: 'long' }, () =>
  using(async (fleet) => {
    const files = [1, 2, 3].map((n) => join(fleet.directory, `n${n}.yml`))
    const write = (file: string, retention: string) =>
      writeFileSync(file, `streams: { log: { filters: [t], retentionMs: ${retention} } }`)
    for (const file of files) write(file, '1h')
    const nodes = await fleet.addPeers(3, (i) => ({ args: ['-c', files[i]!] }))
    const [first, , edited] = nodes as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.startAll()
    await fleet.replicated(3)
    await fleet.gatesOpen()
    const status = async () => (await first.run('status')).stdout
    write(files[2]!, '2h')
    await edited.runUntilOk('config', 'reload')
    await until(async () => (await status()).includes('is 7200000'))

    const { stdout } = await first.runUntilOk('decommission', 'n3', '--yes')
    expect(stdout).toContain('streams.log.retentionMs stays 7200000')
    await until(async () => /is 7200000.* All files have 3600000.*`flockmq config apply`/.test(await status()))
    const change = 'streams.log.retentionMs is 7200000, and all files have 3600000\n'
    for (const _ of ['the first dry run', 'one that shows that nothing has changed'])
      expect((await first.runUntilOk('config', 'apply', '--dry-run')).stdout).toContain(`${change}Dry run`)
    expect((await first.runUntilOk('config', 'apply')).stdout).toContain(`${change}The nodes now apply`)
    await until(async () => !(await status()).includes('retentionMs'))
    expect((await first.run('streams', 'show', 'log', '--json')).stdout).toMatch(/"retentionMs": ?3600000/)
  }),
)

test('the higher limit of a new front end applies while the one that it replaces is stopped', { tags: 'long' }, () =>
  using(async (fleet) => {
    const argsOf = (roles: string, limit: number) =>
      [`node.roles=${roles}`, `tenants.default.queueMessagesMax=${limit}`].flatMap((each) => ['--set', each])
    const storage = fleet.add(argsOf('api,dist,inbox,retain', 5_000))
    await storage.start()
    const frontEnd = (limit: number) =>
      fleet.add([...argsOf('mqtt', limit), '--set', `cluster.seeds=${storage.address}`])
    const [old, replacement] = [frontEnd(100), frontEnd(5_000)]
    const inForce = async () => (await storage.run('status', '--json')).stdout
    await old.start()
    await until(async () => (await inForce()).includes('queueMessagesMax is 100,'))
    await old.stop()
    await replacement.start()
    await replacement.ready()
    await until(async () => (await inForce()).includes('queueMessagesMax is 5000,'))
    const meter = await connectAsync(urlOf(replacement), SESSION)
    await meter.subscribeAsync('t', { qos: 1 })
    await meter.endAsync()
    await publish(replacement, 0, 500)
    await expectQueued(replacement, 500)

    await storage.runUntilOk('settings', 'set', 'default', 'queueMessagesMax=7000')
    await until(async () => (await inForce()).includes('but a command has set it to 7000'))
  }),
)
