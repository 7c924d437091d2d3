/** Restores a backup into the cluster from which it was taken. */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type IClientOptions } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { createBackup } from '../../../../src/features/backup/cli/create.ts'
import { restore } from '../../../../src/features/backup/cli/restore.ts'
import { startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'

test('a purged group gets its jobs back before the newer ones, and every other queue has each message once', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-restore-replace-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const hook = createServer((_, response) => response.writeHead(503).end()).listen(0, '127.0.0.1')
  onTestFinished(() => void hook.close())
  await once(hook, 'listening')
  const url = `http://127.0.0.1:${(hook.address() as AddressInfo).port}/`
  const broker = await startBroker({
    node: { data: join(directory, 'data') },
    log: { level: 'error' },
    groups: { purged: { filter: 't', orderKey: 'topic' }, kept: { filter: 't' } },
    connectors: { hook: { type: 'http', url, out: [{ filter: 't' }] } },
  })
  onTestFinished(() => broker.stop())
  const api = `http://127.0.0.1:${new URL(broker.addresses.api!).port}`
  const call = async (method: string, path: string): Promise<unknown> => {
    const response = await fetch(`${api}/api/v1/tenants/default/${path}`, { method })
    expect(response.status).toBe(200)
    return await response.json()
  }
  const queueOf = (name: string) => `queues/${encodeURIComponent(`$share/${name}/t`)}`
  const connect = async (options: IClientOptions = {}) => {
    const client = await connectAsync(`mqtt://127.0.0.1:${new URL(broker.url).port}`, {
      reconnectPeriod: 0,
      ...options,
    })
    onTestFinished(() => client.endAsync(true))
    return client
  }
  await until(() => call('POST', 'connectors/hook/pause'))
  const member = await connect({ clientId: 'member', clean: false })
  await member.subscribeAsync('$share/undeclared/t', { qos: 1 })
  await member.endAsync()
  const rejecting = await connect({ protocolVersion: 5, customHandleAcks: (_t, _m, _p, done) => done(0x80) })
  await rejecting.subscribeAsync('$share/kept/t', { qos: 1 })
  const publisher = await connect()
  await publisher.publishAsync('t', 'bad', { qos: 1 })
  await until(async () => expect(await call('GET', queueOf('kept'))).toMatchObject({ deadLetters: 1 }))
  await rejecting.endAsync()
  // Each queue takes several requests.
  const jobs = ['1', '2', '2', '3', '4', '5']
  for (const job of jobs) await publisher.publishAsync('t', job.padEnd(400_000), { qos: 1 })
  const file = join(directory, 'backup')
  const flags = { api, timeout: 200, quiet: true } as const
  await createBackup(file, { history: true, ...flags })

  for (const newer of [1, 2]) {
    await call('POST', `${queueOf('purged')}/purge`)
    await (await connect()).publishAsync('t', 'newer', { qos: 1 })
    for (const onConflict of ['replace', 'skip'] as const) {
      await restore(file, { onConflict, ...flags })
      expect(await call('GET', queueOf('purged'))).toMatchObject({ messages: 8 })
      expect(await call('GET', queueOf('kept'))).toMatchObject({ messages: 6 + newer, deadLetters: 1 })
      expect(await call('GET', queueOf('undeclared'))).toMatchObject({ messages: 7 + newer })
    }
  }
  await until(async () => expect(await call('GET', 'connectors/hook')).toMatchObject({ backlog: { messages: 9 } }))
  const worker = await connect()
  const got: string[] = []
  worker.on('message', (_, payload) => got.push(String(payload).trim()))
  await worker.subscribeAsync('$share/purged/t', { qos: 1 })
  await until(() => expect(got).toEqual(['bad', ...jobs, 'newer']))
})
