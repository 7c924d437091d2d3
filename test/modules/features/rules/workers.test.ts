/** Runs a real node with two workers and a configuration file. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { HeldTimers } from '../../../support/held-timers.ts'
import { NodeProcess } from '../../../support/node-process.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'
import { apiOf, connect, dropRule, EXAMPLE, EXAMPLE_NAMES, namesOf } from './helpers.ts'

const RULES = '/tenants/default/rules'

test('workers follow the file and the API, and their counters are added up', { tags: 'long' }, async () => {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-rules-'))
  const [file, data] = [join(folder, 'flockmq.yml'), join(folder, 'data')]
  const write = (rules: string) => writeFileSync(file, `node: { data: ${data}, workers: 2 }\n${rules}`)
  write(EXAMPLE)
  // A rule that has waited 3 s for its memory also publishes an unchanged value.
  const memoryDeadline = new HeldTimers('#open', 3_000)
  const node = new NodeProcess(data, { args: ['--config', file], env: memoryDeadline.env })
  onTestFinished(async () => {
    await node.kill()
    memoryDeadline.remove()
    rmSync(folder, { recursive: true })
  })
  await node.start()
  const call = apiOf(node.api)
  /** Repeats a request until every worker has responded within the second for which the node waits. */
  const callAll = (...request: Parameters<typeof call>) =>
    until('every worker responds', async () => {
      const { body } = await repeatIfAllowed(() => call(...request))
      expect(body).toHaveProperty('unreachable')
      return body.unreachable.length === 0 && body
    })
  const clients = await Promise.all(
    Array.from({ length: 6 }, () => connect(Number(node.listener('tcp').split(':').at(-1)))),
  )
  const publish = (topic: string) =>
    Promise.allSettled(clients.map((client) => client.publishAsync(topic, '{"temp":31}', { qos: 1 })))

  await publish('old/a/b/data')
  expect(await callAll('GET', RULES)).toMatchObject({
    rules: EXAMPLE_NAMES.map(() => ({ source: 'file', counters: { matched: 6 } })),
  })
  const changes = async () => (await callAll('GET', `${RULES}/changes`)).counters.outputs
  const before = await changes()
  await memoryDeadline.during(async () => {
    for (const [i, client] of [...clients, ...clients].entries())
      await client.publishAsync('site/a/b/state', `{"temp":${(i >> 1) % 2}}`, { qos: 1 })
  })
  expect((await changes()) - before).toBe(6)
  const saved = await callAll('PUT', `${RULES}/never`, { filter: 'x', require: 'false' })
  expect(saved.names).toEqual([...EXAMPLE_NAMES, 'never'])
  expect(await publish('x')).toMatchObject(clients.map(() => ({ reason: { code: 0x99 } })))

  const edits = [
    call('PUT', `${RULES}/hot`, dropRule('hot')),
    call('DELETE', `${RULES}/hot`),
    call('PUT', RULES, { rules: [dropRule('hot')] }),
  ]
  for (const { status, body } of await Promise.all(edits))
    expect([status, body.detail]).toEqual([409, expect.stringContaining('configuration file')])
  write('rules: [{ name: never, filter: x, drop: true }]')
  expect((await call('POST', '/config/reload')).body.detail).toContain(
    'both in a configuration file and through the API',
  )
  write(EXAMPLE.slice(0, EXAMPLE.indexOf('  - name: stamp')))
  expect((await call('POST', '/config/reload')).body).toMatchObject({ applied: ['rules'], warnings: [] })
  await until(async () => expect(namesOf((await call('GET', RULES)).body)).toEqual(['legacy', 'never']))
  expect((await callAll('GET', `${RULES}/legacy`)).counters.changed).toBe(6)

  await node.stop()
  expect(JSON.parse((await runCli(['check', data, '--json'])).stdout)).toMatchObject({ ok: true })
})
