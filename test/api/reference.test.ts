/** Generates the error and route tables of docs/http-api.md. Run it with `-u` to update the page. */
import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { PROBLEMS } from '../../src/api/problems.ts'
import { markdownTable } from '../config/markdown.ts'
import { startBroker, type TestBroker } from '../support/broker.ts'

const PAGE = 'docs/http-api.md'
const MARKER = '<!-- The rest of this page is generated: npx vitest run test/api/reference.test.ts -u -->'

interface Operation {
  tags: [string]
  summary: string
  parameters?: { name: string; in: string; required?: boolean }[]
  'x-role'?: string
  'x-over-tenant'?: true
}

interface OpenApiDocument {
  tags: { name: string }[]
  paths: Record<string, Record<string, Operation>>
}

let broker: TestBroker

beforeAll(async () => {
  broker = await startBroker()
})
afterAll(() => broker?.stop())

function errorTable(): string {
  const rows = Object.entries(PROBLEMS).map(([code, { status, title }]) => [String(status), `\`${code}\``, title])
  return markdownTable(['Status', 'Code', 'Meaning'], rows)
}

function routeRow(method: string, path: string, operation: Operation): string[] {
  const { summary, parameters = [], 'x-role': role = 'none', 'x-over-tenant': clusterWide } = operation
  const query = parameters
    .filter((parameter) => parameter.in === 'query')
    .map(({ name, required }) => (required ? `**\`${name}\`**` : `\`${name}\``))
  const route = `\`${method.toUpperCase()} ${path.replace('/api/v1', '')}\``
  return [
    route,
    clusterWide ? `${role}, cluster-wide token` : role,
    query.length === 0 ? summary : `${summary} Query: ${query.join(', ')}.`,
  ]
}

function routeSection(tag: string, { paths }: OpenApiDocument): string {
  const rows = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods)
      .filter(([, operation]) => operation.tags[0] === tag)
      .map(([method, operation]) => routeRow(method, path, operation)),
  )
  return `### ${tag[0]!.toUpperCase()}${tag.slice(1)}\n\n${markdownTable(['Route', 'Role', 'Description'], rows)}`
}

test('the error and route tables of the manual are current', async () => {
  const document = (await (await fetch(`${broker.api}/api/docs/openapi.json`)).json()) as OpenApiDocument
  expect(Object.keys(document.paths).length).toBeGreaterThan(30)
  const parts = readFileSync(PAGE, 'utf8').split(MARKER)
  expect(parts).toHaveLength(2)
  const blocks = [
    parts[0] + MARKER,
    errorTable(),
    '## Routes',
    'Paths are relative to `/api/v1`, except for the probes. Required query parameters are in bold.',
    ...document.tags.map(({ name }) => routeSection(name, document)),
  ]
  await expect(`${blocks.join('\n\n')}\n`).toMatchFileSnapshot(`../../${PAGE}`)
})
