/** Another operator, or a publisher, acts while a form or a confirmation is open. */
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { startEndpoint } from '../../connectors/http/endpoint.ts'
import { type Harness, untilToast } from '../harness.ts'

const click = (page: Page, name: string) => page.getByRole('button', { name, exact: true }).click()
const field = (page: Page, label: string) => page.getByLabel(label, { exact: true })

export function concurrentTests(harness: Harness): void {
  const { cluster } = harness
  const tenant = 'concurrent'
  const api = <Result>(method: string, path: string, body?: object) =>
    cluster.api<Result>(method, `/tenants/${tenant}${path}`, body)
  const open = (path: string) => harness.open(`${path}?tenant=${tenant}`)
  const go = (page: Page, path: string) => page.evaluate(`location.hash = '${path}?tenant=${tenant}'`)
  /** Saves twice, because the first attempt only merges. */
  const saveOver = async (page: Page, path: string, theirs: object, button: string, again = button) => {
    const { version } = await api<{ version: number }>('PUT', path, theirs)
    await click(page, button)
    const refusal = page.getByText('Nothing was saved, because someone else has changed')
    const { y, height } = (await refusal.boundingBox())!
    expect(y + height).toBeLessThan(page.viewportSize()!.height)
    await page.getByText('Their changes:').waitFor()
    expect(await api('GET', path)).toMatchObject({ version })
    await click(page, again)
    await untilToast(page, new RegExp(`${path.split('/')[1]!.slice(0, -1)} saved`, 'i'))
    return await api('GET', path)
  }

  test("the editors of users, roles and streams keep another admin's change", async () => {
    await api('POST', '/users', { name: 'anna', password: 'secret' })
    await api('PUT', '/roles/sensor', { rules: [{ effect: 'allow', action: 'both', topics: ['#'] }] })
    await api('POST', '/streams', { name: 'log', filters: ['a/#'] })
    const page = await open('/users')
    await click(page, 'Edit anna')
    await field(page, 'Client id').fill('mine')
    const user = await saveOver(page, '/users/anna', { disabled: true }, 'Save', 'Save and disconnect')
    expect(user).toMatchObject({ disabled: true, clientId: 'mine' })

    await go(page, '/users/roles')
    await click(page, 'Edit sensor')
    await field(page, 'Connections').fill('5')
    const rules = [{ effect: 'deny', action: 'both', topics: ['#'] }]
    expect(await saveOver(page, '/roles/sensor', { rules }, 'Save role')).toMatchObject({
      rules,
      limits: { connectionsMax: 5 },
    })

    await go(page, '/streams/log')
    await click(page, 'Edit')
    await field(page, 'Maximum age').fill('30')
    const stream = await saveOver(page, '/streams/log', { filters: ['b/#'] }, 'Save')
    expect(stream).toMatchObject({ filters: ['b/#'], retentionMs: 30 * 86_400_000 })
    harness.allowFailedRequest(/404.*streams\/log/)
    await api('DELETE', '/streams/log')
    await page.getByText('Not found.').first().waitFor()
    await page.getByRole('button', { name: 'Purge' }).waitFor({ state: 'detached' })
  })

  test("a connector keeps another admin's change, its remaining header and the key in its URL", async () => {
    const seen: unknown[] = []
    const endpoint = await startEndpoint(({ method, url, headers }) => {
      if (method === 'POST') seen.push([url, headers['x-first'], headers['x-second']])
      return [200]
    })
    const { origin } = new URL(endpoint.url)
    const headers = ['X-First: one', 'X-Second: two']
    const definition = { type: 'http', url: `${origin}/v1?key=hush`, headers, out: [{ filter: 'mine' }] }
    await api('POST', '/connectors', { name: 'hook', definition })
    const page = await open('/connectors/hook/edit')
    expect(await field(page, 'Headers').inputValue()).toBe('X-First: ********\nX-Second: ********')
    await field(page, 'Headers').fill('X-Second: ********')
    await field(page, 'URL').fill((await field(page, 'URL').inputValue()).replace('/********', '/v2'))
    await saveOver(
      page,
      '/connectors/hook',
      { definition: { ...definition, out: [{ filter: 'theirs' }] } },
      'Test and save',
    )
    await until(async () => {
      await api('POST', '/publish', { topic: 'theirs', payload: '1', qos: 1 })
      expect(seen.at(-1)).toEqual(['/v2?key=hush', undefined, 'two'])
    })
    await page.getByRole('heading', { name: 'hook Connected' }).waitFor()
    harness.allowFailedRequest(/404.*connectors\/hook/)
    await api('DELETE', '/connectors/hook?force=true')
    await page.getByText('Not found.').first().waitFor()
    expect(await page.getByText('Connected', { exact: true }).count()).toBe(0)
  })

  test('two rules are disabled in quick succession, and unsaved settings are not left silently', async () => {
    await api('PUT', '/rules', { rules: ['a', 'b'].map((name) => ({ name, filter: name, drop: true })) })
    const page = await open('/rules')
    await page.getByRole('button', { name: 'Disable b' }).waitFor()
    await page.evaluate(`for (const button of document.querySelectorAll('[aria-label^=Disable]')) button.click()`)
    for (const name of ['a', 'b']) await page.getByRole('button', { name: `Enable ${name}` }).waitFor()
    expect(await api('GET', '/rules')).toMatchObject({ rules: Array(2).fill({ rule: { enabled: false } }) })

    await go(page, `/tenants/${tenant}/settings`)
    const limit = page.getByRole('textbox', { name: 'connectionsMax' })
    await limit.fill('7')
    await page.getByRole('link', { name: 'Backup' }).click()
    await click(page, 'Cancel')
    expect([await limit.inputValue(), page.url()]).toEqual(['7', expect.stringContaining('/settings')])
    await page.getByRole('link', { name: 'Backup' }).click()
    await click(page, 'Discard changes')
    await page.getByRole('heading', { name: 'Backup' }).waitFor()
  })

  test("a client's page shows its ban and asks before replacing it, and its queue is purged as announced", async () => {
    const client = await cluster.connect('pump', { tenant, clean: false, protocolVersion: 4 })
    await client.subscribeAsync('jobs', { qos: 1 })
    await client.endAsync()
    await api('PUT', '/bans/client/pump', { reason: 'Stolen' })
    const arrive = async (count: number) => {
      for (let i = 0; i < count; i++) await api('POST', '/publish', { topic: 'jobs', payload: 'x', qos: 1 })
    }
    await arrive(2)
    const page = await open('/clients/pump/queue')
    await page.getByText('The ban of pump is permanent. Reason: Stolen').waitFor()
    harness.allowFailedRequest(/409.*bans\/client\/pump/)
    await click(page, 'Ban')
    await page.getByRole('dialog').getByRole('button', { name: 'Ban', exact: true }).click()
    await page.getByText('is already banned permanently (Stolen)').waitFor()
    expect(await api('GET', '/bans')).toMatchObject({ bans: [{ expiresMs: null }] })
    await click(page, 'Replace ban')
    await page.getByText(/The ban of pump ends in/).waitFor()

    await page.getByRole('link', { name: 'Open the queue’s page' }).click()
    await click(page, 'Purge')
    await page.getByText('has 2 messages').waitFor()
    await arrive(3)
    await page.getByLabel('Type purge to confirm').fill('purge')
    await click(page, 'Purge queue')
    await untilToast(page, /Purged 2 messages/)
    expect(await api('GET', '/queues/pump')).toMatchObject({ messages: 3 })
  })

  test('the import survives a cancelled file picker, and refuses a file that has changed', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'flockmq-console-import-'))
    onTestFinished(() => rmSync(directory, { recursive: true }))
    const file = join(directory, 'users.jsonl')
    const line = (name: string) => `${JSON.stringify({ name, passwordHash: null })}\n`
    writeFileSync(file, line('first'))
    utimesSync(file, 1_000, 1_000)
    const page = await open('/users')
    const dialog = page.getByRole('dialog')
    await click(page, 'Import')
    await field(page, 'File').dispatchEvent('cancel', { bubbles: true })
    await field(page, 'File').setInputFiles(file)
    await dialog.getByText('1 to create').waitFor()
    writeFileSync(file, line('other') + line('second'))
    await dialog.getByRole('button', { name: 'Import' }).click()
    await dialog.getByText('The file has changed on disk').waitFor()
    await field(page, 'File').setInputFiles(file)
    await dialog.getByText('2 to create').waitFor()
    await dialog.getByRole('button', { name: 'Import' }).click()
    await untilToast(page, /2 created/)
  })
}
