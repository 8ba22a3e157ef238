apiVersion: 1
providers:
  - name: kai
    folder: Kai
    type: file
    options:
      path: /etc/kai/dashboards
