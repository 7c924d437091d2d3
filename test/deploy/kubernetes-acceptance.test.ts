/** Follows docs/operations/kubernetes.md with the chart and with the manifests, whose pods run as local processes. */
import {
  chmodSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFailed, onTestFinished, test } from 'vitest'
import { shellQuote } from '../../src/base/text/shell-quote.ts'
import { createAuthority, issueServer } from '../../src/features/certificates/pki/issue.ts'
import { endAll } from '../modules/cli/run-cli.ts'
import { flockmqOnPath, spawnShell } from '../modules/cli/shell.ts'
import { freePorts } from '../support/free-ports.ts'
import { repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { expectAcceptance } from './acceptance.ts'
import { removeWritten } from './examples.ts'
import { hasHelm } from './helm.ts'
import { connect, stepsOf, withBackupOf } from './runbook.ts'
import { Release } from './runbook-release.ts'

const SECRET = 'Store the files in a Secret'

async function prepare(values: object = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-kubernetes-'))
  const [tls, api, cluster, rpc] = (await freePorts(4)).map((port) => ({ port }))
  const path = await flockmqOnPath(directory)
  const release = new Release(directory, path, {
    ...values,
    config: { cluster, rpc, api, mqtt: { listeners: { tls } } },
  })
  onTestFailed(() => {
    for (const [name, { stdout, stderr }] of release.running) process.stderr.write(`--- ${name}\n${stdout}${stderr}`)
  })
  onTestFinished(async () => {
    await endAll()
    removeWritten()
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  })
  /** Runs the first code block under each heading. */
  const follow = (...headings: string[]) => release.follow(headings.map((each) => stepsOf(each)[0]!.trim()).join('\n'))
  const endpoint = () => ({
    url: `mqtts://${release.pod('flockmq-0').ip}:${tls!.port}`,
    ca: readFileSync(join(release.initDirectory, 'tls-ca.pem')),
    servername: 'mqtt.example.net',
  })
  const logIn = async (username: string, output: string) => {
    const { url, ...trust } = endpoint()
    const options = {
      ...trust,
      rejectUnauthorized: true,
      clientId: username,
      username,
      password: output.trim().split('\n').at(-1)!,
    }
    await (await repeatIfAllowed(() => connect(url, options), ['DISCONNECTED'])).endAsync()
  }
  /** The pods cannot read the operator's machine. */
  const hideFiles = () => {
    for (const name of ['api-token', 'cluster-secret', 'tls-cert.pem', 'tls-key.pem', 'tls-ca-key.pem']) {
      rmSync(join(release.initDirectory, name))
    }
  }
  return { directory, path, release, follow, endpoint, logIn, hideFiles }
}

const canRun = process.platform === 'linux' && hasHelm

describe.skipIf(!canRun && !process.env.CI)(
  'docs/operations/kubernetes.md (skipped without helm)',
  { timeout: 900_000 },
  () => {
    test.each([
      ['Start with Helm', 'Schedule on Kubernetes', 'Restore on Kubernetes'],
      ['Start with manifests', 'Schedule with manifests', 'Restore with manifests'],
    ])('"%s" passes the acceptance test', async (start, schedule, restoring) => {
      const { release, follow, endpoint, hideFiles } = await prepare()
      await follow('Create the files', SECRET)
      hideFiles()
      await follow(start)
      await expectAcceptance({
        endpoint,
        flockmq: (args) => release.follow(`kubectl exec flockmq-0 -- flockmq ${args.map(shellQuote).join(' ')}`),
        async killNode() {
          await release.stop('flockmq-0')
          release.reconcile()
          await release.ready()
        },
        backUp: async () => void (await follow(schedule)),
        async wipeAndRestore() {
          const { cluster } = await release.api(release.pod('flockmq-0'), '/api/v1/status')
          const [remove, reinstall, restore] = stepsOf(restoring) as [string, string, string]
          await release.follow(remove)
          const listed = await release.follow(reinstall)
          const { url, ...trust } = endpoint()
          await expect(connect(url, trust)).rejects.toThrow(/Server (unavailable|busy)/)
          await release.follow(withBackupOf(cluster.id, listed, restore))
        },
      })
    })

    test("the tutorial's users and CA carry over, here with certificates between the pods", async () => {
      const { directory, path, release, follow, logIn, hideFiles } = await prepare({
        rpcTls: { secretName: 'flockmq-rpc' },
      })
      await release.follow('flockmq init "$DIR" --tls')
      const keys = ['cluster', 'rpc', 'api', 'mqtt.listeners.tcp', 'mqtt.listeners.ws', 'mqtt.listeners.tls']
      const flags = (await freePorts(6)).map(
        (port, i) => `--set ${keys[i]}.host=127.0.0.1 --set ${keys[i]}.port=${port}`,
      )
      spawnShell(`exec flockmq start -c ${release.initDirectory}/flockmq.yml ${flags.join(' ')}`, { PATH: path })
      await until(() => release.follow('flockmq status -c "$DIR/flockmq.yml"'))
      const password = await release.follow('flockmq users add app --role backend --generate -c "$DIR/flockmq.yml"')

      await follow('Continue from the tutorial', SECRET, 'Certificates between pods')
      hideFiles()
      renameSync(join(release.initDirectory, 'data'), join(directory, 'unreachable'))
      await follow('Start with Helm')
      await release.follow(stepsOf('Continue from the tutorial')[1]!)
      await logIn('app', password)
    })

    test('a new pod renews the expired certificate of a read-only Secret, and backups still work', async () => {
      const { directory, release, follow, logIn } = await prepare({ replicaCount: 1 })
      await follow('Create the files')
      const longAgo = { nowMs: Date.now() - 1_000 * 86_400_000 }
      const authority = await createAuthority('servers', longAgo)
      const { cert, key } = await issueServer(authority, ['mqtt.example.net'], longAgo)
      for (const [name, text] of Object.entries({ cert, key, ca: authority.cert, 'ca-key': authority.key })) {
        writeFileSync(join(release.initDirectory, `tls-${name}.pem`), text)
      }
      // A renewal replaces the file, which takes the right to write to its directory.
      const mount = join(directory, 'flockmq-0/init')
      mkdirSync(mount, { recursive: true })
      for (const [, name] of stepsOf(SECRET)[0]!.matchAll(/\$DIR\/([^"]+)/g)) writeFileSync(join(mount, name!), '')
      chmodSync(mount, 0o555)
      onTestFinished(() => chmodSync(mount, 0o755))
      if (process.getuid!() === 0)
        release.placement = { prefix: ['setpriv', '--bounding-set=-dac_override', '--inh-caps=-dac_override'] }

      await follow(SECRET, 'Start with Helm')
      await logIn('sensor-4', await follow('Add a device'))
      expect(readFileSync(join(mount, 'tls-cert.pem'), 'utf8')).toBe(cert)
      expect(readdirSync(join(directory, 'flockmq-0/node/certificates'))).toHaveLength(1)
      expect(await follow('Schedule on Kubernetes')).not.toContain('expired')
    })
  },
)
