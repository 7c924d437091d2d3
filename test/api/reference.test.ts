/** Generates the error and route tables of docs/http-api.md. Run it with `-u` to update the page. */
import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { PROBLEMS } from '../../src/api/problems.ts'
import { markdownTable } from '../config/markdown.ts'
import { startBroker, type TestBroker } from '../support/broker.ts'

const PAGE = 'docs/http-api.md'
const MARKER = '<!-- The rest of this page is generated: npx vitest run test/api/reference.test.ts -u -->'
/** The words by which the summary of a route for one tenant differs from that for all tenants. */
const SCOPE_WORDS = / (of|in|and) (all tenants|one tenant|the cluster)| (a tenant's|the cluster's|the)\b/g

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

interface Route {
  /** The method and the path. */
  name: string
  tag: string
  role: string
  description: string
}

function routeOf(method: string, path: string, operation: Operation): Route {
  const { tags, summary, parameters = [], 'x-role': role = 'none', 'x-over-tenant': clusterWide } = operation
  const query = parameters
    .filter((parameter) => parameter.in === 'query')
    .map(({ name, required }) => (required ? `**\`${name}\`**` : `\`${name}\``))
  return {
    name: `${method.toUpperCase()} ${path.replace('/api/v1', '')}`,
    tag: tags[0],
    role: clusterWide ? `${role}, cluster-wide token` : role,
    description: query.length === 0 ? summary : `${summary} Query: ${query.join(', ')}.`,
  }
}

/** Whether a route does for one tenant what another does for all. */
function isTenantVariant(route: Route, ofAll: Route): boolean {
  const unscoped = ({ role, description }: Route) => role + description.replaceAll(SCOPE_WORDS, '')
  return route.name === ofAll.name.replace(' ', ' /tenants/{tenant}') && unscoped(route) === unscoped(ofAll)
}

function routeSection(tag: string, routes: readonly Route[]): string[] {
  const rows = routes
    .filter((route) => route.tag === tag && !routes.some((other) => isTenantVariant(route, other)))
    .map((route) => {
      const variants = [route, ...routes.filter((other) => isTenantVariant(other, route))]
      return [variants.map(({ name }) => `\`${name}\``).join(', '), route.role, route.description]
    })
  if (rows.length === 0) return []
  return [`### ${tag[0]!.toUpperCase()}${tag.slice(1)}`, markdownTable(['Route', 'Role', 'Description'], rows)]
}

test('the error and route tables of the manual are current', async () => {
  const document = (await (await fetch(`${broker.api}/api/docs/openapi.json`)).json()) as OpenApiDocument
  expect(Object.keys(document.paths).length).toBeGreaterThan(30)
  const parts = readFileSync(PAGE, 'utf8').split(MARKER)
  expect(parts).toHaveLength(2)
  const routes = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => routeOf(method, path, operation)),
  )
  const blocks = [
    parts[0] + MARKER,
    errorTable(),
    '## Routes',
    'Paths are relative to `/api/v1`, except for the probes. Required query parameters are in bold. The second route in a row does the same for one tenant.',
    ...document.tags.flatMap(({ name }) => routeSection(name, routes)),
  ]
  expect(routes.filter(({ name }) => !blocks.some((block) => block.includes(`\`${name}\``)))).toEqual([])
  await expect(`${blocks.join('\n\n')}\n`).toMatchFileSnapshot(`../../${PAGE}`)
})
