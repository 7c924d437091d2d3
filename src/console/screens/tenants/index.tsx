import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function TenantsScreen(): VNode {
  return <Page title="Tenants" />
}
