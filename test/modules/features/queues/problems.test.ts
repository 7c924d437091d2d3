/** What the commands tell an operator about backlogs, on a real node. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { using } from '../../../support/fleet.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'

async function startFailingEndpoint(status: number): Promise<string> {
  const server = createServer((_, response) => response.writeHead(status).end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
}

test('status, queues and doctor name drops, a connector that is down and the largest queue', async () => {
  await using(async (fleet) => {
    const [node] = (await fleet.star(1)) as [NodeProcess]
    await fleet.gatesOpen()
    await node.call('PUT', '/tenants/default/settings', { settings: { queueMessagesMax: 150 } })
    const definition = { type: 'http', url: await startFailingEndpoint(503), out: [{ filter: 'orders/#' }] }
    await node.call('POST', '/tenants/default/connectors', { name: 'hook', definition })
    const mqtt = ['--url', node.mqttUrl, '-t', 'orders/new', '-q', '1']
    await runCli(['sub', ...mqtt, '--id', 'billing', '--session', '86400', '--timeout', '1'])
    await runCli(['pub', ...mqtt, '--lines'], { input: 'order\n'.repeat(200) })
    await until(async () =>
      expect(await node.call('GET', '/connectors')).toMatchObject({ connectors: [{ state: 'retrying' }] }),
    )

    const printed = async (command: string): Promise<string> => (await node.run(command)).stdout
    const [status, queues, doctor] = await Promise.all(['status', 'queues', 'doctor'].map(printed))
    for (const text of [status, queues, doctor]) {
      expect(text).toMatch(/billing of tenant default:? has dropped 50 messages/)
      expect(text).toMatch(/connector +hook of tenant default(: down .*200 messages queued.*503| is not delivering)/i)
    }
    for (const text of [status, doctor])
      expect(text).toMatch(/billing of tenant default: [\d.]+ KiB in 150 messages, offline for /)
    for (const text of [status, doctor])
      expect(text).toMatch(/connector hook of tenant default: [\d.]+ KiB in 200 messages\n/)
    expect(queues).toMatch(/^billing .* KiB .* in 23h\d+m +overflowed$/m)

    await node.run('sessions', 'end', 'billing')
    await node.logged(/Session ended with a backlog.*billing.*removed.*150/)
  })
})

test('status names the dead letters of a connector, a rule and a delayed message', async () => {
  await using(async (fleet) => {
    const [node] = (await fleet.star(1)) as [NodeProcess]
    await fleet.gatesOpen()
    await node.call('PUT', '/tenants/default/settings', { settings: { retainBytesMax: 10 } })
    const definition = { type: 'http', url: await startFailingEndpoint(400), out: [{ filter: 'orders' }] }
    await node.call('POST', '/tenants/default/connectors', { name: 'hook', definition })
    const rule = { filter: 'lists', forEach: 'payload.items', publish: { topic: 'items' }, drop: true }
    await node.call('PUT', '/tenants/default/rules', { rules: [{ name: 'split', ...rule }] })
    for (const topic of [['orders'], ['lists'], ['$delayed/0/state', '--retain']])
      await runCli(['pub', '--url', node.mqttUrl, '-q', '1', '-m', 'neither small nor JSON', '-t', ...topic])

    await until(async () => {
      const { stdout } = await node.run('status')
      expect(stdout).toMatch(/1 dead letter: see .*connectors dead-letters list hook/)
      expect(stdout).toMatch(/1 dead letter: see .*rules dead-letters list split/)
      expect(stdout).toMatch(/1 dead letter: see .*delayed dead-letters list/)
    })
    expect((await node.run('queues')).stdout).toMatch(/^\$rule\/split +dead-letters +0 +1 /m)
    const misspelt = await node.run('rules', 'dead-letters', 'list', 'spilt')
    expect(misspelt.stderr).toContain('has no rule "spilt"')
  })
})
