import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'
import { TOKEN } from '../demo-cluster.ts'
import { type Harness, MARKUP, untilToast } from '../harness.ts'

export function queuesTests(harness: Harness): void {
  const { cluster } = harness

  /** Leaves three messages in the queue of an offline session, or of its group. */
  async function fill(tenant: string, client: string, filter: string): Promise<void> {
    const consumer = await cluster.connect(client, { tenant, node: 1, clean: false, protocolVersion: 4 })
    await consumer.subscribeAsync(filter, { qos: 1 })
    await consumer.endAsync()
    const device = await cluster.connect('device', { tenant, node: 2 })
    for (const job of [1, 2, 3]) await device.publishAsync(`jobs/${job}`, `secret\x1b ${MARKUP}`, { qos: 1 })
  }

  test('lists a group, deletes a message and purges, and offers the role read none of that', async () => {
    const tenant = 'queues'
    const group = `$share/${MARKUP}/jobs/#`
    await fill(tenant, 'worker', group)
    const viewer = await harness.open('/queues', {
      token: await cluster.createToken('viewer', 'read', tenant),
      width: 390,
    })
    await viewer.getByRole('link', { name: group }).waitFor()
    await harness.checkAccessibility(viewer)
    await viewer.getByRole('link', { name: group }).click()
    await viewer.getByText('jobs/3').waitFor()
    await harness.checkAccessibility(viewer)
    expect(await viewer.locator('body').innerText()).not.toMatch(/secret|Delete|Purge/)

    const page = await harness.open(`/queues?tenant=${tenant}`)
    const button = (name: string) => page.getByRole('button', { name, exact: true })
    await page.getByRole('link', { name: group }).click()
    await button('Delete message 2').click()
    await button('Delete message').click()
    await page.getByText('2 messages in total').waitFor()
    await button('Purge').click()
    await page.getByLabel('Type purge to confirm').fill('purge')
    await page.keyboard.press('Enter')
    await untilToast(page, /Purged 2 messages/)
    await page.getByText('The queue is empty').waitFor()
  })

  test('Overview names a queue that has dropped messages, a connector that does not deliver, and the largest queue', async () => {
    const tenant = 'queues-overview'
    await cluster.api('PUT', `/tenants/${tenant}/settings`, { settings: { queueMessagesMax: 3 } })
    const definition = { type: 'http', url: `${cluster.nodes[0]!.api}/missing`, out: [{ filter: 'jobs/#' }] }
    await cluster.api('POST', `/tenants/${tenant}/connectors`, { name: 'hook', definition })
    await fill(tenant, 'billing', 'jobs/#')
    const device = await cluster.connect('camera', { tenant })
    await until(async () => {
      await device.publishAsync('jobs/4', Buffer.alloc(200_000), { qos: 1 })
      expect(await cluster.api('GET', `/tenants/${tenant}/queues/billing`)).toMatchObject({ overflowed: true })
    })
    const page = await harness.open('/', { token: await cluster.createToken('queue-watcher', 'read', tenant) })
    await page.getByText('Dropped messages', { exact: true }).first().waitFor()
    await page.getByRole('link', { name: 'hook', exact: true }).waitFor()
    await page.getByRole('row', { name: /^Connector hook \d/ }).waitFor()
    await page.getByRole('row', { name: /^billing \d/ }).waitFor()
    await harness.checkAccessibility(page)
    await page.getByRole('link', { name: 'billing' }).first().click()
    await page.getByText(/This queue has dropped \d+ message/).waitFor()
    await page.getByText('Session expires').waitFor()
    await cluster.api('DELETE', `/tenants/${tenant}/connectors/hook?force=true`)
    await device.endAsync()
  })

  test('Overview and Queues show when space will be short, and what is stopped once it is', async () => {
    const page = await harness.open('/')
    const space = { shortInSeconds: 3 * 86_400, node: 'n2', ceilings: [] as object[] }
    await page.route('**/space', (route) => route.fulfill({ json: space }))
    await page.reload()
    await page.getByText('Disk space will be short on n2 in 3 d.').waitFor()
    const largest = { kind: 'session', name: 'old-test', bytes: 2 ** 30 }
    const remedy = 'end it with `flockmq sessions end old-test`'
    Object.assign(space, { shortInSeconds: 0, ceilings: [{ tenant: 'default', bytes: 2 ** 29, largest, remedy }] })
    await page.goto(page.url().replace(/(#.*)?$/, '#/queues'))
    await page.getByText('Disk space is short on n2.').waitFor()
    await page.getByText('end it with flockmq sessions end old-test').waitFor()
    await harness.checkAccessibility(page)
  })

  test("the commands work on any node, within the token's role and tenant, and are audited", async () => {
    const tenant = 'queues-cli'
    await fill(tenant, 'billing', 'jobs/#')
    await (await cluster.connect('clean', { tenant, node: 1 })).subscribeAsync('$share/live/x', { qos: 1 })
    const cli = (line: string) =>
      runCli(['queues', ...line.split(' '), '--tenant', tenant, '--api', cluster.nodes[2]!.api], {
        env: { FLOCKMQ_API_TOKEN: TOKEN },
      })
    // Only n2 knows the group of the clean session, and a listing waits for a node for just 1.5 s.
    const printed = async (line: string) => (await cli(line)).stdout
    await until(async () =>
      expect(await printed('list')).toMatch(
        /^billing +session +0 +3 +\d+ B +none +- .*\n\$share\/live\/x +group +1 +0 +- /m,
      ),
    )
    await until(async () => expect(await printed('show $share/live/x')).toMatch(/^clean +clean +n2 +0$/m))
    const { stdout } = await cli('peek billing --limit 2')
    expect(stdout).toMatch(/jobs\/2 .* secret.*\n.*--after 2\n$/)
    expect(stdout).not.toContain('\x1b')
    expect(await cli('purge billing')).toMatchObject({ code: 2, stderr: expect.stringContaining('has 3 messages') })

    const status = async (token: string, method: string, path: string) => {
      const url = `${cluster.nodes[0]!.api}/api/v1/tenants/${tenant}/queues/billing${path}`
      return (await fetch(url, { method, headers: { authorization: `Bearer ${token}` } })).status
    }
    const reader = await cluster.createToken('queue-reader', 'read', tenant)
    const operator = await cluster.createToken('queue-operator', 'operate', tenant)
    const other = await cluster.createToken('queue-other', 'admin', 'queues-other')
    expect(await status(reader, 'GET', '/messages?payload=true')).toBe(403)
    expect(await status(reader, 'DELETE', '/messages/1')).toBe(403)
    expect(await status(other, 'POST', '/purge')).toBe(403)
    expect(await status(operator, 'DELETE', '/messages/1')).toBe(200)
    expect(await status(operator, 'DELETE', '/messages/1')).toBe(404)
    expect((await cli('purge billing --yes')).stdout).toBe('purged 2 messages from queue billing\n')
    const audit = async () => JSON.stringify(await cluster.api('GET', `/tenants/${tenant}/audit`))
    await until(async () => expect(await audit()).toContain('"queue":"billing","sequence":"1"'))

    const scrapes = cluster.nodes.map(async ({ api }) =>
      (await fetch(`${api}/metrics`, { headers: { authorization: `Bearer ${TOKEN}` } })).text(),
    )
    for (const text of await Promise.all(scrapes)) {
      expect(text).toContain(`flockmq_messages_dropped_total{tenant="${tenant}",reason="queue-full"} 0\n`)
    }
  })
}
