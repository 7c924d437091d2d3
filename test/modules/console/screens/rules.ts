import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import type { Page } from 'playwright-core'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { ANY_PORTS, spawnCli } from '../../cli/run-cli.ts'
import { errorOf, type Harness, MARKUP, untilToast } from '../harness.ts'

const click = (page: Page, name: string) => page.getByRole('button', { name, exact: true }).click()
const field = (page: Page, label: string) => page.getByLabel(label, { exact: true })
const listed = (page: Page) => page.getByRole('table', { name: 'Message rules' }).getByRole('link').allTextContents()

export function rulesTests(harness: Harness): void {
  const { cluster } = harness
  const stored = async (tenant: string) =>
    (await cluster.api<{ rules: { rule: object }[] }>('GET', `/tenants/${tenant}/rules`)).rules.map(({ rule }) => rule)

  test("lists and retries a rule's dead letters", async () => {
    const rule = { filter: 'in', publish: { topic: 'out/{payload.id}' }, drop: true }
    await cluster.api('PUT', '/tenants/rule-letters/rules/move', rule)
    await cluster.api('POST', '/tenants/rule-letters/publish', { topic: 'in', payload: '{}', qos: 1 })
    const page = await harness.open('/rules/move?tenant=rule-letters')
    await page.getByRole('table', { name: 'Dead letters' }).getByText('no such field: id').waitFor()
    await harness.checkAccessibility(page)
    await cluster.api('PUT', '/tenants/rule-letters/rules/move', { ...rule, publish: { topic: 'out' } })
    await click(page, 'Retry all')
    await page.getByText('No dead letters').waitFor()
  })

  test('creates a rule from a starting point, after a mistake and a test with a recent message', async () => {
    const publish = (topic: string, payload: string, retain = false) =>
      cluster.api('POST', '/tenants/rule-new/publish', { topic, payload, retain, qos: 1 })
    const payload = JSON.stringify({ temp: 35, note: MARKUP })
    await publish(`sensors/${MARKUP}`, payload, true)
    const page = await harness.open('/rules?tenant=rule-new')
    await page.getByText('No rules').waitFor()
    await harness.checkAccessibility(page)
    await page.getByRole('link', { name: /Raise an alert/ }).click()
    await page.getByText('A retained message, published').waitFor()
    expect(await field(page, 'Sample payload').inputValue()).toBe(payload)

    harness.allowFailedRequest(/400.*rule-new\/rule/)
    for (const button of ['Run test', 'Create rule']) {
      await field(page, 'When').fill('payload.temp > limit')
      await click(page, button)
      await until(async () => expect(await errorOf(page, 'When')).toMatch(/^when, position 16: .*limit/))
      expect(await page.evaluate('document.activeElement.selectionStart')).toBe(15)
      await field(page, 'When').fill('payload.temp > 30')
      expect(await errorOf(page, 'When')).toBe('')
    }
    await click(page, 'Run test')
    await page.getByRole('list', { name: 'Steps' }).getByText('Applied').waitFor()
    const published = await page.getByRole('region', { name: 'Published messages' }).textContent()
    expect(published).toContain(payload)
    expect(published).toContain(`alerts/${MARKUP}{"celsius":35,`)
    await harness.checkAccessibility(page)
    await field(page, 'Sample payload').fill('{"temp":5}')
    await page.getByText('has changed since this test').waitFor()
    await click(page, 'Run test')
    await page.getByText('Condition is false').waitFor()
    expect(await stored('rule-new')).toEqual([])

    await click(page, 'Create rule')
    await page.getByRole('row', { name: /alert On sensors\/\+ ?, if payload.temp > 30/ }).waitFor()
    await publish('sensors/a', '{"temp":40}')
    await publish('sensors/a', '{}')
    await page.getByRole('row', { name: /Last error.*when.* 2 1 published 1 / }).waitFor()

    // Each of the other starting points is valid as it is.
    await page.getByRole('link', { name: 'New rule' }).click()
    for (const [title, name] of [
      ['Forward only changes', 'changes'],
      ['Map a topic', 'map'],
      ['Set malformed payloads aside', 'valid'],
      ['Stamp messages', 'stamp'],
    ] as const) {
      await page.getByRole('link', { name: title }).click()
      await until(async () => expect(await field(page, 'Name').inputValue()).toBe(name))
      await click(page, 'Run test')
      await page.locator('[aria-current=step]', { hasText: `${name}Applied` }).waitFor()
    }
    const steps = () => page.getByRole('list', { name: 'Steps' }).locator('li > .row > .text').allTextContents()
    expect(await steps()).toEqual(['alert', 'stamp'])
    await field(page, 'Order').selectOption('alert')
    await click(page, 'Run test')
    await until(async () => expect(await steps()).toEqual(['stamp', 'alert']))
    await field(page, 'Name').fill('alert')
    await click(page, 'Create rule')
    await until(async () => expect(await errorOf(page, 'Name')).toContain('already exists'))
  })

  test('reorders, disables and deletes rules, and does not overwrite a concurrent edit', async () => {
    const put = (rule: { name: string }) => cluster.api('PUT', `/tenants/rule-edit/rules/${rule.name}`, rule)
    const set = { retain: false, expirySeconds: 60, userProperties: { [MARKUP]: '{clientId}' } }
    const first = { name: 'first', filter: `${MARKUP}/#`, require: 'size(text) > 0', set }
    const second = { name: 'second', filter: 'b/#', drop: true }
    for (const rule of [first, second]) await put(rule)
    const page = await harness.open('/rules?tenant=rule-edit', { width: 390, colorScheme: 'dark' })
    await page.getByText(`${MARKUP}/#`).waitFor()
    await harness.checkAccessibility(page)
    await click(page, 'Move second up')
    await until(async () => expect(await listed(page)).toEqual(['second', 'first']))
    await click(page, 'Disable second')
    await page.getByText('Disabled').waitFor()
    expect(await stored('rule-edit')).toMatchObject([{ name: 'second', enabled: false }, { name: 'first' }])

    await page.getByRole('link', { name: 'first' }).click()
    await page.getByText('No recent message matches the filter').waitFor()
    const message = { topic: `${MARKUP}/x`, payload: 'live' }
    const publishAndRead = async () => {
      await cluster.api('POST', '/tenants/rule-edit/publish', message)
      return field(page, 'Sample payload').inputValue()
    }
    await until(async () => expect(await publishAndRead()).toBe('live'))
    await field(page, 'When').fill("text == 'mine'")
    const theirs = { ...first, when: "text == 'theirs'" }
    await put(theirs)
    await click(page, 'Save rule')
    await page.getByText('Nothing was saved').waitFor()
    await page.getByText(theirs.when).waitFor()
    expect(await stored('rule-edit')).toMatchObject([{}, { when: theirs.when }])
    await harness.checkAccessibility(page)
    await page.getByText('yours replaces this').waitFor()
    // A change of another rule is no conflict, and is kept.
    await put(second)
    await click(page, 'Save rule')
    await untilToast(page, /Rule saved/)
    expect(await stored('rule-edit')).toMatchObject([second, { filter: first.filter, when: "text == 'mine'", set }])

    await page.getByRole('button', { name: 'Disable second' }).waitFor()
    await page.getByText("text == 'mine'").waitFor()
    await click(page, 'Delete second')
    await click(page, 'Delete rule')
    await until(async () => expect(await listed(page)).toEqual(['first']))
  })

  test('hides changes from the role publish, and also the test and payloads from the role read', async () => {
    const rule = { filter: 'a/#', when: 'double(payload.pin) > 1.0', drop: true }
    await cluster.api('PUT', '/tenants/rule-roles/rules/pin', rule)
    const message = { topic: 'a/b', payload: '{"pin":"secret"}', retain: true, qos: 1 }
    await cluster.api('POST', '/tenants/rule-roles/publish', message)
    for (const role of ['read', 'publish']) {
      const page = await harness.open('/rules', { token: await cluster.createToken(role, role, 'rule-roles') })
      const main = page.getByRole('main')
      await main.getByText('Last error').waitFor()
      expect(await main.getByRole('button').count()).toBe(0)
      expect(await main.getByRole('link').allTextContents()).toEqual(['pin'])
      await main.getByRole('link').click()
      await main.getByRole('heading', { name: 'Definition' }).waitFor()
      if (role === 'read') {
        expect(await main.locator('button, input, textarea').count()).toBe(0)
        expect(await main.textContent()).not.toContain('secret')
      } else {
        await main.getByText('A retained message, published').waitFor()
        expect(await main.getByRole('button').allTextContents()).toEqual(['Run test'])
        await click(page, 'Run test')
        await main.getByRole('list', { name: 'Steps' }).getByText('Failed', { exact: true }).waitFor()
      }
    }
  })

  test('marks a rule from the configuration file, and offers a new rule on the page of a topic', async () => {
    const directory = mkdtempSync('/tmp/flockmq-console-rules-')
    const file = `${directory}/flockmq.yml`
    writeFileSync(file, 'rules: [{ name: fixed, filter: "noise/#", drop: true }]')
    const node = await spawnCli(['start', '--config', file, '--data', `${directory}/data`, ...ANY_PORTS])
    onTestFinished(async () => {
      node.kill('SIGKILL')
      await node.finished
      rmSync(directory, { recursive: true })
    })
    await node.waitFor(/^ready /m)
    const base = /^listening {2}api \S+ (\S+)$/m.exec(node.stdout)![1]!
    const post = async (path: string, body: object) => {
      const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
      expect((await fetch(`${base}/api/v1/tenants/default/${path}`, request)).ok).toBe(true)
    }
    await post('publish', { topic: 'hall/temp', payload: '21', retain: true, qos: 1 })
    await post('streams', { name: 'log', filters: ['log/#'] })
    await post('publish', { topic: 'log/door', payload: 'open', qos: 1 })
    const page = await harness.open('/rules', { token: null, base })
    const row = page.getByRole('row', { name: /fixed Configuration file/ })
    await row.waitFor()
    expect(await row.getByRole('button').count()).toBe(0)
    await row.getByRole('link').click()
    await page.getByText('A configuration file defines this rule.').waitFor()
    expect(await page.getByRole('button', { name: 'Save rule' }).count()).toBe(0)
    await page.evaluate("location.hash = '/topics?topic=hall/temp'")
    await page.getByRole('link', { name: 'Add a message rule' }).click()
    expect(await field(page, 'Topic filter').inputValue()).toBe('hall/temp')
    await until(async () => expect(await field(page, 'Sample payload').inputValue()).toBe('21'))
    await field(page, 'Topic filter').fill('log/+')
    await page.getByText('A message from a stream').waitFor()
    expect(await field(page, 'Sample payload').inputValue()).toBe('open')
  })
}
