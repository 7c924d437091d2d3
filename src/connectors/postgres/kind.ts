import { type PostgresOptions, postgresWarnings } from '../../postgres-client/postgres.ts'
import type { ConnectorKind } from '../contract.ts'
import { checkPostgresDefinition, POSTGRES_CONNECTOR_OPTIONS, type PostgresDefinition } from './definition.ts'

export const POSTGRES_KIND = {
  label: 'PostgreSQL',
  description: 'Writes each message or event as a row of a table.',
  options: POSTGRES_CONNECTOR_OPTIONS,
  check: checkPostgresDefinition,
  urlWarnings: (url: string, tls: unknown): string[] => postgresWarnings({ url, tls: tls as PostgresOptions['tls'] }),
  loadDriver: async () => (await import('./driver.ts')).postgresDriver,
  sendsByRule: true,
  urlHasNoToken: true,
  destinationKeys: ['url', 'password', 'tls.cert', 'tls.serverName', 'events.table'],
  connectionKeys: ['url', 'password'],
  addressExample: 'postgres://user@db.example/database',
  optionLabels: { 'events.table': 'Table for events', 'events.columns': 'Columns for events' },
} satisfies ConnectorKind<PostgresDefinition>
