import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function ClientsScreen(): VNode {
  return <Page title="Clients" />
}
