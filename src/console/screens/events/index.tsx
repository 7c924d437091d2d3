import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function EventsScreen(): VNode {
  return <Page title="Events" />
}
