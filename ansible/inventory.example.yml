# The machines of your cluster. Copy this to inventory.yml and put yours in; README.md has all variables.
all:
  vars:
    ansible_user: admin
    ansible_become: true # leave out where you log in as root
    ansible_pipelining: true # fewer ssh commands for each task; leave out where sudo has `requiretty`
  children:
    managers: # one, three or five
      hosts:
        node1: { ansible_host: 192.0.2.11 }
        node2: { ansible_host: 192.0.2.12 }
        node3: { ansible_host: 192.0.2.13 }
    workers:
      hosts:
        node4: { ansible_host: 192.0.2.14, shoal_labels: [disk=ssd] }
