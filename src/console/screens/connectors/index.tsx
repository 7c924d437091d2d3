import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function ConnectorsScreen(): VNode {
  return <Page title="Connectors" />
}
