/** Checks that the lock file, the deployment files and the manual name the version in package.json. */
import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'

const read = (path: string): string => readFileSync(path, 'utf8')
const { version } = JSON.parse(read('package.json')) as { version: string }

test('the lock file and the chart have the version of the package', () => {
  expect(JSON.parse(read('package-lock.json'))).toMatchObject({ version, packages: { '': { version } } })
  expect(read('deploy/helm/flockmq/Chart.yaml')).toContain(`\nversion: ${version}\nappVersion: ${version}\n`)
})

test('every image tag and package file has that version', () => {
  const pages = readdirSync('docs', { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.md'))
  const manifests = readdirSync('deploy/kubernetes', { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith('.yml'))
    .map((name) => `deploy/kubernetes/${name}`)
  const text = ['README.md', ...manifests, ...pages.map((name) => `docs/${name}`)].map(read).join()
  expect(new Set(text.match(/(?<=flockmq[:-])\d+\.\d+\.\d+/g))).toEqual(new Set([version]))
})
