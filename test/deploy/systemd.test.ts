/** Follows docs/operations/deployment.md, with the commands of the page. */
import { join } from 'node:path'
import { describe, expect, onTestFinished, test } from 'vitest'
import { stringify } from 'yaml'
import { shellQuote } from '../../src/base/text/shell-quote.ts'
import { repeatCommand } from '../support/repeat.ts'
import { type Deployment, expectAcceptance } from './acceptance.ts'
import { textOf } from './examples.ts'
import { connect, expectOrders, order, stepsOf, subscribeDevice, usersFile, withBackupOf } from './runbook.ts'
import { SystemdHost } from './systemd-host.ts'

const INSTALL = stepsOf('Install the service')[1]!
const START = stepsOf('Start the service')[0]!
const EXPORT = /^export .*\n/m.exec(START)![0]

async function createBroker(host: SystemdHost): Promise<void> {
  await host.follow(INSTALL + stepsOf('Create a new broker')[0])
  host.useOwnPorts()
  await host.follow(START)
}

function inviteFlagsOf({ ports }: SystemdHost): string {
  return ['--local 1', ...Object.entries(ports).map(([section, port]) => `--set ${section}.port=${port}`)].join(' ')
}

/** The first host is killed and makes the backups. Devices connect to the last. */
function deploymentOf(...hosts: SystemdHost[]): Deployment {
  const first = hosts[0]!
  let cluster = ''
  return {
    flockmq: (args) => first.follow(`${EXPORT}flockmq ${args.map(shellQuote).join(' ')}`),
    endpoint: () => ({
      url: `mqtts://127.0.0.1:${hosts.at(-1)!.ports['mqtt.listeners.tls']}`,
      ca: first.read('/etc/flockmq/tls-ca.pem'),
      servername: 'mqtt.example.net',
    }),
    async killNode() {
      await first.follow(`systemctl kill -s KILL flockmq\n${START}`)
    },
    async backUp() {
      cluster = /^cluster +(\S+)$/m.exec(await first.follow(stepsOf('Schedule with systemd')[0]!))![1]!
    },
    async wipeAndRestore() {
      const [discard, start, list, restore] = stepsOf('Restore with systemd')
      for (const step of [discard!, start!]) await Promise.all(hosts.map((host) => host.follow(step)))
      await first.follow(list + withBackupOf(cluster, await first.follow(list!), restore!))
    },
  }
}

describe.skipIf(process.platform !== 'linux')('the systemd recipe', { timeout: 600_000 }, () => {
  test('passes the acceptance test on one host, which can invite another afterwards', async () => {
    const [host] = await SystemdHost.open('alpha')
    await createBroker(host)
    await expectAcceptance(deploymentOf(host))
    await host.follow(`${EXPORT}flockmq invite beta --local 10`)
  })

  test('passes the acceptance test on three hosts', async () => {
    const [alpha, beta, gamma] = await SystemdHost.open('alpha', 'beta', 'gamma')
    await createBroker(alpha)
    let grow = stepsOf('Three hosts')[0]!
    for (const [name, host] of Object.entries({ beta, gamma })) {
      await host.follow(INSTALL)
      grow = grow.replace(`.sh ${name}`, `$& ${inviteFlagsOf(host)}`)
    }
    expect(await alpha.follow(EXPORT + grow)).toContain('Checked 3 nodes')
    expect((await alpha.run('add-host.sh beta')).stderr).toContain('already has a node')
    await expectAcceptance(deploymentOf(alpha, beta, gamma))
  })

  test.for([
    ['moved as the page says', stepsOf("Keep the tutorial's broker")[0]!],
    ['left where init put it', 'flockmq stop -c flockmq.yml; cp flockmq.yml /etc/flockmq/'],
  ])("serves the tutorial's data, %s", async ([, move]) => {
    const [host] = await SystemdHost.open('alpha')
    await host.follow('flockmq init flockmq-tutorial --tls; cp flockmq-tutorial/tls-ca.pem .')
    host.useOwnPorts('flockmq-tutorial/flockmq.yml')
    onTestFinished(async () => void (await host.run('flockmq stop --data flockmq-tutorial/data')))
    await host.follow('flockmq start --daemon -c flockmq-tutorial/flockmq.yml')
    await host.follow('flockmq users add app --role backend --generate -c flockmq-tutorial/flockmq.yml > password')
    await host.follow(`${INSTALL}cd flockmq-tutorial\n${move}\n${START}${stepsOf('Schedule with systemd')[0]}`)
    const url = `mqtts://127.0.0.1:${host.ports['mqtt.listeners.tls']}`
    const publish = `flockmq pub --url ${url} --ca tls-ca.pem -u app --password-file password -q 1 -t a -m b`
    await repeatCommand('pub', () => host.run(publish))
    expect(host.read('journal')).not.toContain('node.data')
  })

  test('keeps a node that the tutorial has invited', async () => {
    const [alpha, beta] = await SystemdHost.open('alpha', 'beta')
    await createBroker(alpha)
    await alpha.follow(`${EXPORT}flockmq invite beta ${inviteFlagsOf(beta)} --out ${beta.root}/beta.invite`)
    onTestFinished(async () => void (await beta.run('flockmq stop --data flockmq-beta/data')))
    await beta.follow('flockmq start --join beta.invite --daemon')
    const { hostId } = JSON.parse(beta.read('flockmq-beta/data/flockmq.json'))
    await beta.follow(`${INSTALL}cd flockmq-beta\n${stepsOf("Keep the tutorial's broker")[0]}${START}`)
    expect(beta.read('/etc/flockmq/flockmq.yml')).not.toContain('flockmq-beta')
    expect(await beta.follow(`${EXPORT}flockmq status --json`)).toContain(hostId)
  })

  test.for([
    ['names no data directory', undefined],
    ['names one that the released unit ignored', 'ignored'],
  ])('a released installation whose file %s keeps its data and logins', async ([, data]) => {
    const [host] = await SystemdHost.open('alpha')
    await host.follow(INSTALL)
    const config = {
      node: { data: data && join(host.root, data) },
      cluster: { name: 'production' },
      mqtt: { listeners: { ws: { enabled: false } } },
      plugins: { auth: 'file', authFile: { path: `${host.root}/etc/flockmq/users.yml` } },
      log: { format: 'json' },
    }
    host.write('/etc/flockmq/flockmq.yml', stringify(config))
    host.useOwnPorts()
    host.write('/etc/flockmq/users.yml', await usersFile())
    host.write('/etc/flockmq/secrets.env', 'FLOCKMQ_API_TOKEN=admin-1b9d6bcd0bb5a1\n')
    const released = 'Environment=NODE_ENV=production FLOCKMQ_NODE_DATA=/var/lib/flockmq'
    host.write(
      '/etc/systemd/system/flockmq.service',
      textOf('systemd/flockmq.service').replace(/^Environment=.*/m, released),
    )
    const environment = `set -a; . /etc/flockmq/secrets.env; FLOCKMQ_NODE_DATA=/var/lib/flockmq\n${EXPORT}`
    const url = `mqtt://127.0.0.1:${host.ports['mqtt.listeners.tcp']}`
    await host.follow(environment + START)
    await subscribeDevice(url)
    await order(url, 'before the upgrade')

    await host.follow(`${INSTALL}systemctl stop flockmq\n${environment}${START}${stepsOf('Schedule with systemd')[0]}`)
    await expectOrders(url, ['before the upgrade'])
    await expect(connect(url, { password: 'wrong' })).rejects.toMatchObject({ code: 0x86 })
    expect(host.read('journal').includes('node.data: using')).toBe(data !== undefined)

    host.write('list.csv', 'name\ncarol\n')
    for (const command of [
      'add bob --generate',
      'passwd bob --generate --json',
      'import list.csv --generate out.csv',
    ]) {
      const { stderr } = await host.run(`${environment}flockmq users ${command}`)
      expect(stderr).toContain(`cannot log in, because this node's plugins.auth is "file"`)
    }
  })
})
