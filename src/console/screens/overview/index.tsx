import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function OverviewScreen(): VNode {
  return <Page title="Overview" />
}
