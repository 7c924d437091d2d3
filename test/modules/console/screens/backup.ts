import { buffer } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import type { Harness } from '../harness.ts'

/** A headless browser has no save dialog. This stands in for it, with a real file in the origin's private file system. */
const PICK_FILE = `void (window.showSaveFilePicker = async ({ suggestedName }) =>
  (window.picked = await (await navigator.storage.getDirectory()).getFileHandle(suggestedName, { create: true })))`
const READ_FILE = 'picked.getFile().then((file) => file.text())'

export function backupTests(harness: Harness): void {
  test('streams a backup to a file, or downloads it where the browser cannot, with no token in a URL', async () => {
    const { cluster } = harness
    const message = { topic: 'kept', payload: 'in the backup', qos: 1, retain: true }
    await cluster.api('POST', '/tenants/backup-test/publish', message)
    const page = await harness.open('/backup')
    const urls: string[] = []
    page.on('request', (request) => request.url().includes('/backup') && urls.push(request.url()))
    await page.evaluate(PICK_FILE)
    await page.getByLabel('Scope').selectOption('tenant')
    await page.getByLabel('Tenant name').fill('backup-test')
    await page.getByRole('button', { name: 'Download backup' }).click()
    await page.getByText('Backup saved.').waitFor()
    expect(await page.evaluate(READ_FILE)).toContain('in the backup')
    await harness.checkAccessibility(page)

    await page.evaluate('window.showSaveFilePicker = undefined')
    await page.getByLabel('Scope').selectOption('cluster')
    const [download] = await Promise.all([
      page.waitForEvent('download'),
      page.getByRole('button', { name: 'Download backup' }).click(),
    ])
    expect(download.suggestedFilename()).toMatch(/^flockmq-cluster-\w+\.backup$/)
    expect((await buffer(await download.createReadStream())).includes('in the backup')).toBe(true)
    const api = `${cluster.nodes[0]!.api}/api/v1`
    expect(urls).toEqual([`${api}/tenants/backup-test/backup`, `${api}/backup`])
  })
}
