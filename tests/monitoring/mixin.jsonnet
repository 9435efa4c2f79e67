// Renders the alerts of etcd's mixin and the queries of both of its dashboards.
local mixin = import 'mixin.libsonnet';
{
  'alerts.json': mixin.prometheusAlerts,
  'panels.json': [
    (import 'dashboards/targets.libsonnet')({ datasource: { name: '' } }, mixin._config),
    (mixin { _config+:: { grafana7x: true } }).grafanaDashboards,
  ],
}
