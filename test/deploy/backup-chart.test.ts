/** Renders the chart's backup and maintenance resources. */
import { afterAll, describe, expect, test } from 'vitest'
import { type Document, manifestErrors, manifests, removeWritten, textOf } from './examples.ts'
import { hasHelm, render } from './helm.ts'

const BOTH = { backup: { enabled: true }, maintenance: { pod: 'flockmq-0' } }

afterAll(removeWritten)

const jobOf = (all: Map<string, Document>) => all.get('CronJob/flockmq-backup').spec.jobTemplate.spec.template

describe.skipIf(!hasHelm && !process.env.CI)('backups in the Helm chart (skipped without helm)', () => {
  test('are off by default, and otherwise render the resources of the plain manifests', async () => {
    const [off, on] = [await render(), await render(BOTH)]
    const maintenance = textOf('kubernetes/tls/maintenance.yml').replaceAll(/#(?=- | {2})/g, '')
    const plain = manifests(`${textOf('kubernetes/tls/backup.yml')}---\n${maintenance}`)
    expect([...on.keys()].filter((key) => !off.has(key)).sort()).toEqual([...plain.keys()].sort())
    expect(manifestErrors([...plain].flatMap(([key, document]) => [document, on.get(key)]))).toBe('')
  })

  test('have the same defaults in an upgrade that reuses the values of an earlier chart', async () => {
    const unset = { schedule: null, keep: null, deadlineSeconds: null, size: null, extraArgs: null, resources: null }
    const [reused, fresh] = [
      await render({ backup: { enabled: true, ...unset }, maintenance: null }),
      await render({ backup: { enabled: true } }),
    ]
    for (const key of ['CronJob/flockmq-backup', 'PersistentVolumeClaim/flockmq-backups']) {
      expect(reused.get(key)).toEqual(fresh.get(key))
    }
    expect((await render({ backup: null, maintenance: null })).has('CronJob/flockmq-backup')).toBe(false)
  })

  test('use an existing claim, the Secret and the certificate of the API', async () => {
    const config = { api: { port: 9000, tls: { cert: '/etc/flockmq/tls/tls.crt', key: '/etc/flockmq/tls/tls.key' } } }
    const backup = { enabled: true, existingClaim: 'nfs', keep: 3, extraArgs: ['--no-history'] }
    const all = await render({ backup, config, tls: { secretName: 'server' }, auth: { existingSecret: 'mine' } })
    const { containers, volumes } = jobOf(all).spec
    expect(all.has('PersistentVolumeClaim/flockmq-backups')).toBe(false)
    expect(containers[0]).toMatchObject({
      args: ['backup', '/var/backups/flockmq', '--keep', '3', '--ca', '/etc/flockmq/api/tls.crt', '--no-history'],
      env: [{ value: 'https://flockmq-api:9000' }, { valueFrom: { secretKeyRef: { name: 'mine' } } }],
    })
    expect(volumes).toMatchObject([
      { persistentVolumeClaim: { claimName: 'nfs' } },
      { name: 'tmp' },
      { secret: { secretName: 'server', items: [{ key: 'tls.crt' }] } },
    ])
    await expect(render({ backup, config })).rejects.toThrow('set backup.apiSecretName')
  })

  test("the maintenance pod may run on the machines of its node's StatefulSet", async () => {
    const clientNodes = { replicaCount: 1, nodeSelector: { pool: 'edge' } }
    const all = await render({ clientNodes, nodeSelector: { pool: 'ssd' }, maintenance: { pod: 'flockmq-clients-0' } })
    expect(all.get('Deployment/flockmq-maintenance').spec.template.spec.nodeSelector).toEqual({ pool: 'edge' })
  })

  test("a long release name leaves the CronJob's within its limit", async () => {
    const all = [...(await render(BOTH, 'r'.repeat(53))).values()]
    expect(all.find(({ kind }) => kind === 'CronJob').metadata.name).toHaveLength(52)
  })

  test.each([{ backup: { keep: 0 } }, { backup: { schedule: 'daily' } }, { maintenance: { pod: 'flockmq' } }])(
    'refuses %j',
    (values) => expect(render(values)).rejects.toThrow('schema'),
  )
})
