/** Declared groups and their dead letters as operators see them: the command line, the HTTP API and the metrics. */
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import type { Result } from '../../../../src/api-client/client.ts'
import { startBroker, TEST_AUTH, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'

const ROOT = 'root-7d20c9e41b5a8366'
const ROLES = ['read', 'publish', 'operate', 'admin']
const tokenOf = (role: string) => `${role}-41f7a09c3be652`
let broker: TestBroker

beforeAll(async () => {
  const tokens = ROLES.flatMap((role) =>
    [`token=${tokenOf(role)}`, `role=${role}`, 'tenant=roles'].map((each) => `api.tokens.${role}.${each}`),
  )
  const limits = ['groupQueueMessagesMax=1000000', 'groupQueueBytesMax=1GiB'].map((each) => `tenants.roles.${each}`)
  broker = await startBroker({ set: [TEST_AUTH, `api.token=${ROOT}`, ...tokens, ...limits] })
})
afterAll(() => broker.stop())

function send(method: string, path: string, body?: object, token: string = ROOT): Promise<Response> {
  const headers = { authorization: `Bearer ${token}`, ...(body && { 'content-type': 'application/json' }) }
  return fetch(`${broker.api}/api/v1${path}`, { method, headers, body: body ? JSON.stringify(body) : null })
}

async function cli(line: string): Promise<string> {
  const { code, stdout, stderr } = await runCli([...line.split(' '), '--api', broker.api], {
    env: { FLOCKMQ_API_TOKEN: ROOT },
  })
  return code === 0 ? stdout : `exit ${code}: ${stdout}${stderr}`
}

async function connect(tenant: string, options: IClientOptions): Promise<MqttClient> {
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, {
    username: `${tenant}/a`,
    protocolVersion: 5,
    reconnectPeriod: 0,
    ...options,
  })
  onTestFinished(() => client.endAsync(true))
  return client
}

async function queueOf(tenant: string) {
  const response = await send('GET', `/tenants/${tenant}/declared-groups/g`)
  return ((await response.json()) as Result<'GET /tenants/{tenant}/declared-groups/{name}'>).queue
}

/** Leaves three dead letters in the tenant's group `g`, and no worker. */
async function failJobs(tenant: string): Promise<void> {
  const worker = await connect(tenant, {
    clientId: 'worker',
    customHandleAcks: (_topic, _payload, _packet, done) => done(0x80),
  })
  await worker.subscribeAsync('$share/g/jobs/#', { qos: 1 })
  for (const job of [1, 2, 3]) await worker.publishAsync(`jobs/${job}`, 'secret\x1b', { qos: 1 })
  await until(async () => expect(await queueOf(tenant)).toMatchObject({ messages: 0, deadLetters: 3 }))
  await worker.endAsync()
  await until(async () => expect(await queueOf(tenant)).toMatchObject({ consumers: 0 }))
}

test('an ordered group without its own timeout names the setting that supplies one', async () => {
  const create = (args) => cli(`groups create ${args} --tenant timeouts`)
  expect(await create('plain jobs/#')).toContain('ack timeout none')
  expect(await create('keyed jobs/# --order-key topic')).toContain("ack timeout the tenant's groupSilenceSecondsMax")
  for (const name of ['plain', 'keyed']) await cli(`groups delete ${name} --yes --tenant timeouts`)
})

test('a group is declared, and its dead letters are reported, listed and retried', async () => {
  expect(await cli('groups create g jobs/# --attempts 1 --ack-timeout 2m --tenant acme')).toMatch(
    /window 32, attempts 1, ack timeout 120s.*\nworkers subscribe to \$share\/g\/jobs\/# with QoS 1\n$/,
  )
  await failJobs('acme')
  expect(await cli('status')).toMatch(
    /^ready.*\n {2}queue +\$share\/g\/jobs\/# of tenant acme: 3 dead letters: see `flockmq groups dead-letters list g --tenant acme`\n/s,
  )
  const metrics = await fetch(`${broker.api}/metrics`, { headers: { authorization: `Bearer ${ROOT}` } })
  expect(await metrics.text()).toContain(
    'flockmq_queue_dead_letters{tenant="acme",kind="group",queue="$share/g/jobs/#"} 3\n',
  )
  const listed = await cli('groups dead-letters list g --limit 2 --tenant acme')
  expect(listed).toMatch(/ 1 +rejected +worker +jobs\/2 +secret.*\n.*--after 2\n$/)
  expect(listed).not.toContain('\x1b')
  expect(await cli('groups dead-letters retry g 2 --tenant acme')).toMatch(
    /^retried 1 dead letter of group g\nLater jobs have overtaken .*--attempts 0/,
  )
  const queued = await send('GET', `/tenants/acme/queues/${encodeURIComponent('$share/g/jobs/#')}/messages`)
  expect(await queued.json()).toMatchObject({ messages: [{ message: { topic: 'jobs/2' } }] })
  expect(await cli('groups delete g --tenant acme')).toMatch(/^exit 2: .*discards 1 message and 2 dead letters/)
})

test('status warns of jobs that left at QoS 0, and its remedy refuses such subscriptions with a reason', async () => {
  const filter = '$share/g/jobs/#'
  await cli('groups create g jobs/# --no-require-acks --tenant acks')
  const worker = await connect('acks', { clientId: 'worker' })
  await worker.subscribeAsync(filter)
  await worker.publishAsync('jobs/1', '', { qos: 1 })
  await until(async () => expect(await queueOf('acks')).toMatchObject({ sentAtQos0: 1 }))
  const [, remedy] = /1 sent at QoS 0.*`flockmq (.*)`/.exec(await cli('status'))!
  expect(await cli(remedy!)).toContain('acks required')
  expect(await cli('status')).not.toContain('QoS 0')
  const reasonString = 'Group "g" requires acknowledgements: subscribe with QoS 1'
  await expect((await connect('acks', {})).subscribeAsync(filter)).rejects.toMatchObject({
    packet: { granted: [0x83], properties: { reasonString } },
  })
  expect(await cli('groups update g --window 4 --tenant acks')).toContain('acks required')
  expect(await cli('groups update g --no-require-acks --tenant acks')).toContain('acks optional')
  expect(await cli('groups update g --no-dead-letter-pause --tenant acks')).toContain('dead-letter pause off')
  expect(await cli('groups update g --window 5 --tenant acks')).toContain('dead-letter pause off')
  expect(await cli('groups update g --dead-letter-pause --tenant acks')).not.toContain('pause')
})

test('the commands change and delete, and confirm each loss', { tags: 'long' }, async () => {
  const groups = (line: string) => cli(`groups ${line} --tenant edit`)
  await groups('create g jobs/# --attempts 1')
  await failJobs('edit')
  expect(await groups('list')).toMatch(/^g +\$share\/g\/jobs\/# +none +0 +0 +- +3 +dead-letters$/m)
  expect(await groups('update g')).toMatch(/^exit 2: .*Nothing to change/)
  expect(await groups('set g --window 8')).toContain('window 8, attempts 1')
  expect(await groups('show g')).toMatch(/^window +8$/m)
  expect(await groups('dead-letters delete g')).toMatch(/^exit 2: .*or --all/)
  expect(await groups('dead-letters delete g 1')).toBe('deleted 1 dead letter of group g\n')
  expect(await groups('dead-letters delete g --all')).toMatch(/^exit 2: .*deletes 2 dead letters/)
  expect(await groups('dead-letters delete g --all --yes')).toBe('deleted 2 dead letters of group g\n')
  expect(await groups('delete g')).toBe('deleted group g of tenant edit\n')
})

test("a tenant's tokens stay within their role, tenant and limits, and are audited", async () => {
  const base = '/tenants/roles/declared-groups'
  const statuses = async (method: string, path: string, body?: object) => {
    const found: number[] = []
    for (const role of ROLES) found.push((await send(method, path, body, tokenOf(role))).status)
    return found
  }
  const definition = { name: 'g', filter: 'jobs/#', attemptsMax: 1 }
  expect(await statuses('POST', base, { bytesMax: '60GiB', ...definition })).toEqual([403, 403, 403, 403])
  expect(await statuses('POST', base, definition)).toEqual([403, 403, 403, 200])
  expect(await statuses('PUT', `${base}/g`, { messagesMax: 5_000_000 })).toEqual([403, 403, 403, 403])
  expect(await statuses('PUT', `${base}/g`, { messagesMax: 0 })).toEqual([403, 403, 403, 403])
  expect((await send('PUT', `${base}/g`, { messagesMax: 5_000_000 })).status).toBe(200)
  expect(await statuses('PUT', `${base}/g`, { messagesMax: 5_000_000, window: 4 })).toEqual([403, 403, 403, 200])
  for (const path of ['/declared-groups', '/tenants/acme/declared-groups', '/queue-problems'])
    expect(await statuses('GET', path)).toEqual([403, 403, 403, 403])

  await failJobs('roles')
  const letters = `${base}/g/dead-letters`
  const read = (path: string) => send('GET', path, undefined, tokenOf('read'))
  expect(await (await read('/tenants/roles/queue-problems')).json()).toMatchObject({ queues: [{ tenant: 'roles' }] })
  expect((await (await read(letters)).text()).match(/jobs\/3|secret|payload/g)).toEqual(['jobs/3'])
  expect(await statuses('GET', `${letters}?payload=true`)).toEqual([403, 200, 200, 200])
  expect(await statuses('POST', `${letters}/1/retry`)).toEqual([403, 403, 200, 404])
  expect(await statuses('DELETE', `${letters}/2`)).toEqual([403, 403, 200, 404])
  expect(await statuses('DELETE', `${letters}/x`)).toEqual([403, 403, 400, 400])
  for (const verb of ['retry', 'purge'])
    expect(await statuses('POST', `${letters}/${verb}`)).toEqual([403, 403, 200, 200])
  expect(await queueOf('roles')).toMatchObject({ messages: 2, deadLetters: 0 })
  expect(await statuses('DELETE', `${base}/g`)).toEqual([403, 403, 403, 200])
  expect((await send('DELETE', `${base}/g`)).status).toBe(404)
  await until(async () =>
    expect(await (await send('GET', '/tenants/roles/audit')).text()).toContain('"name":"g","sequence":"2"'),
  )
})

test.each([
  ['declared-groups', 'groups', { filter: 't' }],
  ['streams', 'streams', { filters: ['t'] }],
])('GET /%s lists everything, or one page', async (path, field, definition) => {
  for (const [tenant, name] of [
    ['z1', 'b'],
    ['z2', 'c'],
    ['z1', 'a'],
  ])
    await send('POST', `/tenants/${tenant}/${path}`, { name, ...definition })
  const page = async (url: string) => {
    const body = (await (await send('GET', url)).json()) as Record<string, { name: string }[]>
    return [body[field]!.map(({ name }) => name).join(''), body.next]
  }
  expect(await page(`/${path}?after=z`)).toEqual(['abc', null])
  expect(await page(`/${path}?after=z&limit=2`)).toEqual(['ab', 'z1/b'])
  expect(await page(`/${path}?after=z1/b&limit=1`)).toEqual(['c', null])
  expect(await page(`/tenants/z1/${path}?limit=1`)).toEqual(['a', 'z1/a'])
  expect(await page(`/tenants/z1/${path}?after=z1/a&limit=5`)).toEqual(['b', null])
  expect(await page(`/tenants/z2/${path}?after=z1/a`)).toEqual(['c', null])
  expect((await send('GET', `/${path}?limit=0`)).status).toBe(400)
})
