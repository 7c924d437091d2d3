import type { VNode } from 'preact'
import { Page } from '../../ui/index.ts'

export function ClusterScreen(): VNode {
  return <Page title="Cluster" />
}
