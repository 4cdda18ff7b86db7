<domain type="qemu">
  <name>File_Server</name>
  <uuid>7b1f6c52-3d0e-4c4a-9a51-0c8f2e6d4b17</uuid>
  <memory unit="MiB">512</memory>
  <vcpu>1</vcpu>
  <os>
    <type arch="x86_64" machine="q35">hvm</type>
    <loader readonly="yes" type="pflash">/usr/share/OVMF/OVMF_CODE_4M.fd</loader>
    <nvram template="/usr/share/OVMF/OVMF_VARS_4M.fd">@DIR@/variables.fd</nvram>
    <boot dev="hd"/>
  </os>
  <features><acpi/><apic/></features>
  <devices>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2"/>
      <source file="@DIR@/system.qcow2"/>
      <target dev="vda" bus="virtio"/>
    </disk>
    <disk type="file" device="disk">
      <driver name="qemu" type="qcow2"/>
      <source file="@DIR@/data.qcow2"/>
      <target dev="sda" bus="scsi"/>
    </disk>
    <controller type="scsi" model="virtio-scsi"/>
    <interface type="bridge">
      <mac address="52:54:00:5e:56:01"/>
      <source bridge="br0"/>
      <model type="virtio"/>
    </interface>
    <serial type="file"><source path="@DIR@/serial.log"/></serial>
  </devices>
</domain>
