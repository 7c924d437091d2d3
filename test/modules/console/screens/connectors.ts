import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../support/free-ports.ts'
import { until } from '../../../support/wait.ts'
import { startEndpoint } from '../../connectors/http/endpoint.ts'
import { type Harness, MARKUP } from '../harness.ts'

export function connectorsTests(harness: Harness): void {
  const { cluster } = harness
  const TENANT = '/tenants/connector-test'

  test('tests a webhook before creating it, then pauses, edits, resumes and deletes it', async () => {
    const posts: (string | undefined)[] = []
    const server = createServer((request, response) => {
      if (request.method === 'POST') posts.push(request.headers.authorization)
      request.resume().on('end', () => response.writeHead(request.headers.authorization ? 200 : 401).end())
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => server.close().closeAllConnections())
    const page = await harness.open('/connectors?tenant=connector-test')
    const click = (name: string) => page.getByRole('button', { name, exact: true }).click()
    await page.getByRole('link', { name: 'New connector' }).click()
    await page.getByLabel('Name', { exact: true }).fill('hook')
    await page.getByLabel('Type', { exact: true }).selectOption('kafka')
    await page.getByLabel('Bootstrap brokers').waitFor()
    await page.getByLabel('Type', { exact: true }).selectOption('http')
    await page.getByLabel('URL').fill(`http://127.0.0.1:${(server.address() as AddressInfo).port}/in`)
    await page.getByLabel('Topic filter').fill(`${MARKUP}\u202e/#`)
    await page.getByLabel('Keep as typed').check()
    await click('Test and create')
    await page.getByRole('button', { name: 'Create anyway' }).waitFor()
    expect(await page.getByRole('alert').textContent()).toMatch(/The test failed.*401/)
    expect(await cluster.api('GET', `${TENANT}/connectors`)).toMatchObject({ connectors: [] })
    await harness.checkAccessibility(page)
    await page.getByLabel('Headers', { exact: true }).fill('Authorization: Bearer hook-secret\n')
    await click('Test and create')
    await page.getByRole('table', { name: 'Mappings' }).getByText(`${MARKUP}\\u202E/#`).waitFor()

    await click('Pause hook')
    await click('Pause connector')
    await page.getByRole('link', { name: 'Edit' }).click()
    await click('JSON')
    const json = page.getByLabel('Definition')
    const text = await json.inputValue()
    expect(text).not.toContain('hook-secret')
    await json.fill('{')
    await click('Form')
    await page.getByText('The definition is not valid JSON').waitFor()
    await json.fill(JSON.stringify({ ...JSON.parse(text), out: [{ filter: 'alarms/#' }] }))
    await click('Form')
    expect(await page.getByLabel('Topic filter').inputValue()).toBe('alarms/#')
    await click('Test and save')
    await page.getByRole('table', { name: 'Mappings' }).getByText('alarms/#').waitFor()

    await cluster.api('POST', `${TENANT}/publish`, { topic: 'alarms/fire', payload: 'on', qos: 1 })
    await page.getByRole('main').getByRole('link', { name: 'Connectors' }).click()
    await page.getByRole('row', { name: /hook.*Paused 1 / }).waitFor()
    await click('Resume hook')
    await until(() => expect(posts).toEqual(['Bearer hook-secret']))
    await page.getByRole('link', { name: 'hook' }).click()
    await click('Test')
    await page.getByText('The test passed.').waitFor()
    await harness.checkAccessibility(page)
    await page.locator('.stat', { hasText: /^Backlog0/ }).waitFor()
    await click('Delete')
    harness.allowFailedRequest(/404.*connectors\/hook/)
    await click('Delete connector')
    await page.getByText('No connectors').waitFor()
  })

  test('leads from the queues to dead letters, and retries and deletes them', async () => {
    let status = 400
    const { url, accepted } = await startEndpoint(() => [status])
    const definition = { type: 'http', url, out: [{ filter: 't' }], deadLetterPause: false }
    await cluster.api('POST', `${TENANT}/connectors`, { name: 'picky', definition })
    for (const payload of ['a', 'b']) await cluster.api('POST', `${TENANT}/publish`, { topic: 't', payload, qos: 1 })
    const page = await harness.open('/queues?tenant=connector-test')
    const click = (name: string) => page.getByRole('button', { name, exact: true }).click()
    await page.getByRole('link', { name: '$connector/picky' }).first().click()
    await page.getByText('2 dead letters in total').waitFor()
    await page.getByRole('navigation').getByRole('link', { name: 'Connectors' }).click()
    await page.getByRole('link', { name: 'picky', exact: true }).click()
    await page.getByRole('table', { name: 'Dead letters' }).getByText('status 400').nth(1).waitFor()
    await harness.checkAccessibility(page)
    status = 200
    await click('Retry dead letter 1')
    await until(() => expect(accepted).toMatchObject([{ payload: 'a' }]))
    await click('Delete dead letter 2')
    await click('Delete dead letter')
    await page.locator('.stat', { hasText: /^Dead letters0/ }).waitFor()
    await page.close()
    await cluster.api('DELETE', `${TENANT}/connectors/picky?force=true`)
  })

  test('edits the columns of a PostgreSQL rule as lines, and shows its table', async () => {
    const [port] = await freePorts(1)
    const page = await harness.open('/connectors?tenant=connector-test')
    const click = (name: string) => page.getByRole('button', { name, exact: true }).click()
    const columns = page.getByLabel('Columns', { exact: true })
    await page.getByRole('link', { name: 'New connector' }).click()
    await page.getByLabel('Name', { exact: true }).fill('db')
    await page.getByLabel('Type', { exact: true }).selectOption('postgres')
    await page.getByLabel('URL').fill(`postgres://user@127.0.0.1:${port}/main`)
    await page.getByLabel('Topic filter').fill('sensors/#')
    await page.getByLabel('Table', { exact: true }).fill('readings')
    await columns.pressSequentially('device: topic[1]\ncelsius: payload.t\n')
    await click('Test and create')
    await click('Create anyway')
    await page.getByRole('table', { name: 'Mappings' }).getByText('readings').waitFor()
    expect(await cluster.api('GET', `${TENANT}/connectors/db`)).toMatchObject({
      definition: { out: [{ columns: { device: 'topic[1]', celsius: 'payload.t' } }] },
    })
    await page.getByRole('link', { name: 'Edit' }).click()
    expect(await columns.inputValue()).toBe('device: topic[1]\ncelsius: payload.t')
    await cluster.api('DELETE', `${TENANT}/connectors/db?force=true`)
  })
}
