import { readdirSync, readFileSync, statSync } from 'node:fs'
import { get } from 'node:http'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import type { Api } from '../../../src/api/index.ts'
import { builtMain } from '../../support/build.ts'
import { openTestApi, token } from '../api/helpers.ts'

let api: Api

beforeAll(async () => {
  await builtMain()
  api = await openTestApi({ tokens: [token('owner', 'admin')] })
})
afterAll(() => api.stop())

test.each(['/', '/console'])('%s redirects to the console by a relative URL', async (path) => {
  const response = await fetch(api.address + path, { redirect: 'manual' })
  expect([response.status, response.headers.get('location')]).toEqual([302, 'console/'])
})

test('the page and its files need no token, and allow no other origin and no inline code', async () => {
  const page = await fetch(`${api.address}/console/`)
  const policy = page.headers.get('content-security-policy')!
  expect(policy).toMatch(/^default-src 'none'; .*frame-ancestors 'none'/)
  expect(policy).not.toMatch(/unsafe|\*|https?:|data:/)
  const files = Array.from((await page.text()).matchAll(/(?:src|href)="([^"]+)"/g), ([, name]) => name)
  expect(files).toEqual(['icon.svg', 'console.css', 'console.js'])
  for (const name of files) {
    const response = await fetch(`${api.address}/console/${name}`)
    expect(response.headers.get('content-encoding')).toBe('gzip')
    expect(await response.text()).toBe(readFileSync(`build/console/${name}`, 'utf8'))
  }
})

test('a file is not sent again while it is unchanged, and is sent plain to a client without gzip', async () => {
  const url = `${api.address}/console/console.css`
  const plain = await fetch(url, { headers: { 'accept-encoding': 'gzip;q=0' } })
  expect(plain.headers.get('content-encoding')).toBeNull()
  expect(await plain.text()).toContain('--accent')
  const headers = { 'if-none-match': plain.headers.get('etag')! }
  const status = await new Promise((resolve) =>
    get(url, { headers }, (response) => resolve(response.resume().statusCode)),
  )
  expect(status).toBe(304)
})

test('no other file of the installation is served', async () => {
  const headers = { authorization: 'Bearer secret-of-owner' }
  for (const name of ['..%2Fmain.js', 'console.js.gz']) {
    expect((await fetch(`${api.address}/console/${name}`, { headers })).status).toBe(404)
  }
})

test.each(['/', '/console/'])('a node without the api role says why it has no console at %s', async (path) => {
  const probes = await openTestApi({ probesOnly: true })
  onTestFinished(() => probes.stop())
  expect(await (await fetch(probes.address + path)).json()).toMatchObject({
    detail: expect.stringContaining('node.roles'),
  })
})

test('the gzipped script is at most 200 kB', () => {
  const scripts = readdirSync('build/console').filter((name) => name.endsWith('.js.gz'))
  expect(scripts).toEqual(['console.js.gz'])
  expect(statSync('build/console/console.js.gz').size).toBeLessThanOrEqual(200_000)
})
