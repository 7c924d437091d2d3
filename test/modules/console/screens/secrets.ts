import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { isIntactSecret } from '../../../../src/auth/generated-secret.ts'
import { TOKEN } from '../demo-cluster.ts'
import type { Harness } from '../harness.ts'

export function secretsTests(harness: Harness): void {
  const { cluster } = harness

  test('generates secrets for a user and a list, and keeps them until they are saved', async () => {
    const page = await harness.open('/users?tenant=secrets-test')
    const dialog = page.getByRole('dialog')
    const button = (name: string) => page.getByRole('button', { name, exact: true })
    const expectStored = async (name: string, password: string) => {
      const url = `${cluster.nodes[0]!.api}/api/v1/tenants/secrets-test/user-export`
      const text = await (await fetch(url, { headers: { authorization: `Bearer ${TOKEN}` } })).text()
      expect(isIntactSecret({ password, passwordHash: RegExp(`^${name},([^,]*)`, 'm').exec(text)![1]! })).toBe(true)
    }
    const shown = page.locator('.users-secret code')
    await button('New user').click()
    await dialog.getByLabel('Name', { exact: true }).fill('d1')
    await dialog.getByLabel('Generate a secret').check()
    await button('Create user').click()
    await expectStored('d1', await shown.innerText())
    await button('I have saved it').click()
    await button('Edit d1').click()
    await dialog.getByLabel('Generate a new secret').check()
    await button('Save').click()

    await button('Import').click()
    const buffer = Buffer.from('name,client_id\nd1,c1\nd2,=c2\n')
    await dialog.getByLabel('Generate secrets').check()
    await dialog.getByLabel('File').setInputFiles({ name: 'devices.csv', mimeType: 'text/csv', buffer })
    await dialog.getByText('1 to create').waitFor()
    await dialog.getByRole('button', { name: 'Import' }).click()
    expect(await button('I have saved them').isDisabled()).toBe(true)
    await page.getByRole('link', { name: 'API tokens' }).click()
    await button('New token').waitFor()
    await page.goBack()
    const [download] = await Promise.all([page.waitForEvent('download'), button('Download CSV').click()])
    const saved = /^username,password,client_id,password_hash\nsecrets-test\/d2,(\w+),'=c2,\S+\n$/
    await expectStored('d2', saved.exec(readFileSync(await download.path(), 'utf8'))![1]!)
    await expectStored('d1', await shown.innerText())
    await harness.checkAccessibility(page)
    await button('I have saved them').click()
    await button('I have saved it').click()
    await shown.waitFor({ state: 'detached' })
  })
}
