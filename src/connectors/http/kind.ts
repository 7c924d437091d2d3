import type { ConnectorKind } from '../contract.ts'
import { checkHttpDefinition, HTTP_OPTIONS, type HttpDefinition } from './definition.ts'

export const HTTP_KIND = {
  label: 'HTTP webhook',
  description: 'Posts batches of messages or events to a URL.',
  options: HTTP_OPTIONS,
  check: checkHttpDefinition,
  loadDriver: async () => (await import('./driver.ts')).httpDriver,
  sendsByRule: false,
  destinationKeys: ['url', 'headers', 'signingSecret', 'tls.cert', 'tls.serverName'],
  connectionKeys: ['url', 'headers', 'signingSecret'],
  addressExample: 'https://example.org/ingest',
} satisfies ConnectorKind<HttpDefinition>
