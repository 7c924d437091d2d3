import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function TopicsScreen(): VNode {
  return <Page title="Topics" />
}
