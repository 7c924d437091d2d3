/** Follows docs/repair/disaster-recovery.md on the pods of the Helm chart. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFailed, onTestFinished, test } from 'vitest'
import { endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { until } from '../support/wait.ts'
import { type Document, removeWritten } from './examples.ts'
import { hasHelm } from './helm.ts'
import { connect, expectOrders, order, stepsOf, subscribeDevice, usersFile, withBackupOf } from './runbook.ts'
import { Release } from './runbook-release.ts'

const STORAGE = ['flockmq-0', 'flockmq-1', 'flockmq-2']

/** Installs a release with a device that has two queued messages. */
async function install(values: object): Promise<Release> {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-runbook-'))
  const [tcp, ws, api, cluster, rpc] = (await freePorts(5)).map((port) => ({ port }))
  const release = new Release(directory, await flockmqOnPath(directory), {
    ...values,
    auth: { users: await usersFile() },
    backup: { keep: 1 },
    config: { cluster, rpc, api, mqtt: { listeners: { tcp, ws } } },
  })
  onTestFailed(() => {
    for (const [name, { stdout, stderr }] of release.running) process.stderr.write(`--- ${name}\n${stdout}${stderr}`)
  })
  onTestFinished(async () => {
    await endAll()
    removeWritten()
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  })
  await release.follow('helm install flockmq deploy/helm/flockmq -f values.yml')
  await release.ready()
  await subscribeDevice(release.mqttUrl)
  for (const text of ['first', 'second']) await order(release.mqttUrl, text)
  return release
}

const statusOf = (release: Release) => release.api(release.pod('flockmq-0'), '/api/v1/status')

const canRun = process.platform === 'linux' && hasHelm

describe.skipIf(!canRun && !process.env.CI)('the runbook (skipped without helm)', () => {
  test.each([
    ['default', 0],
    ['split', 1],
  ])('leads from a total loss to served devices in the %s layout', async (_layout, replicaCount) => {
    const release = await install({ clientNodes: { replicaCount } })
    await release.follow(stepsOf('Schedule on Kubernetes')[0]!)
    await until(async () => expect((await statusOf(release)).backup.lastSuccess).not.toBeNull())
    const lost = (await statusOf(release)).cluster.id

    // The storage pods come back empty, and found another cluster. A client-facing pod survives.
    await Promise.all(STORAGE.map((name) => release.loseVolume(name)))
    release.reconcile()
    await release.ready(STORAGE.map((name) => release.pod(name)))
    expect((await statusOf(release)).cluster.id).not.toBe(lost)
    if (replicaCount === 0) {
      await subscribeDevice(release.mqttUrl)
      expect(await release.scheduledBackup()).toMatchObject({
        code: 0,
        stderr: expect.stringContaining('Kept all backups of other clusters (1)'),
      })
    }

    const [remove, reinstall, restore] = stepsOf('Restore on Kubernetes') as [string, string, string]
    await release.follow(remove)
    const listed = await release.follow(reinstall)
    await expect(connect(release.mqttUrl)).rejects.toThrow(/Server (unavailable|busy)/)
    expect(await release.scheduledBackup()).toBeNull()
    await release.follow(withBackupOf(lost, listed, restore))
    await order(release.mqttUrl, 'third')
    await expectOrders(release.mqttUrl, ['first', 'second', 'third'])

    expect(await release.scheduledBackup()).toMatchObject({ code: 0 })
    await until(async () => expect((await statusOf(release)).backup.lastSuccess).not.toBeNull())
  })

  test('checks, salvages and recovers the only node that has kept its volume', async () => {
    const release = await install({})
    // Every replica must vote, and the survivor must have the messages.
    let needed: number[] | undefined
    await until(async () => {
      const { ranges } = await release.api(release.pod('flockmq-0'), '/api/v1/ranges')
      const replicas: Document[][] = ranges.map((range: Document) => range.replicas)
      expect(replicas.flat().map(({ kind, note }) => `${kind} ${note}`)).toEqual(
        Array(3 * ranges.length).fill('voter ok'),
      )
      needed ??= replicas.map((all) => Math.max(...all.map(({ applied }) => applied)))
      const survivor = replicas.map((all) => all.find(({ node }) => node === 'flockmq-0').applied)
      expect(survivor.every((applied, at) => applied >= needed![at]!)).toBe(true)
    })
    const [hold, repair, resume] = stepsOf('Repair on Kubernetes') as [string, string, string]
    const [upgrade, ...stop] = hold.split('\n')
    await release.follow(upgrade!)
    await Promise.all(STORAGE.slice(1).map((name) => release.loseVolume(name)))
    await release.follow(stop.join('\n'))
    expect(await release.follow(repair)).toMatch(/^no damage$.*^sessions +1$.*^Done\. Start this node/ms)
    await release.follow(resume)
    await expectOrders(release.mqttUrl, ['first', 'second'])
  })
})
