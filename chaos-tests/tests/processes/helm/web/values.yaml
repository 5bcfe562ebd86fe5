words: {}
mode: Fine
clusterRole: false
