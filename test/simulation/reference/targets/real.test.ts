import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { fewerInCi } from '../../../suite/long.ts'
import { freePort } from '../../../support/free-ports.ts'
import { skipsMosquitto, startMosquitto } from '../../../support/mosquitto.ts'
import { checkCluster, checkSockets, NO_SETUP } from './contract.ts'
import { processTarget } from './processes.ts'
import type { Shape } from './target.ts'
import { urlTarget } from './url.ts'

const SHAPES: Shape[] = [
  { nodes: 3, workers: 0, diskMs: 5, clientMs: 5, thresholds: {} },
  { nodes: 1, workers: 2, diskMs: 5, clientMs: 5, thresholds: {} },
  { nodes: 3, workers: 2, diskMs: 5, clientMs: 5, thresholds: {} },
]

test.each(fewerInCi(SHAPES))('real nodes keep the contract: %j', async (shape) => {
  const target = await processTarget(shape)
  onTestFinished(() => target.close())
  await checkCluster(target, shape)
})

test.skipIf(skipsMosquitto())('mosquitto at a URL keeps the contract of sockets', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-target-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const { port, stop } = await startMosquitto(directory, [])
  onTestFinished(stop)
  const target = urlTarget(`mqtt://127.0.0.1:${port}`)
  onTestFinished(() => target.close())
  await target.run(() => checkSockets(target))
  await expect(target.createTenant({ settings: {}, moves: { a: 'b' } })).rejects.toThrow('does not support')
  await expect(target.rebalance(0)).rejects.toThrow('does not support')
})

test.each([
  ['mqtt://u:secret@127.0.0.1:port', 'syntax or port'],
  ['u:secret@127.0.0.1', 'scheme'],
  ['mqtt://', 'no host'],
  ['mqtt://127.0.0.1:1/secret@127.0.0.1', 'path'],
  ['mqtt://u:secret%@127.0.0.1', '%25'],
])('the error for %s names the cause, and not the password', (url, cause) => {
  expect(() => urlTarget(url)).toThrow(cause)
  expect(() => urlTarget(url)).not.toThrow('secret')
})

test.each(['mqtt', 'mqtts'])('an unreachable %s broker is named without its password', async (scheme) => {
  const address = `127.0.0.1:${await freePort()}`
  const tenant = await urlTarget(`${scheme}://u:se%40cret@${address}`).createTenant(NO_SETUP)
  expect(tenant.login).toEqual({ username: 'u', password: Buffer.from('se@cret') })
  await expect(tenant.dial(0, { data: () => {}, closed: () => {} })).rejects.toThrow(
    `Cannot connect to the broker at ${scheme}://${address}: connect ECONNREFUSED`,
  )
})
